"""`kvfs backup` with real servers: `properties` or `mishaps`, each also `long`; `targets`; `upgrade`; `old-store`;
`golden`; `write PATH`.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import socket
import sys
import threading
import tomllib
from pathlib import Path

import offsite_properties as properties
import stores
from machines import ROOT, Machine
from offsite_properties import noise
from offsite_server import NEW_SECRET, SECRET, Server, prepare_directory
from receiver import Receiver
from stores import KVFS, refusal, until

IS_LONG = "long" in sys.argv
GOLDEN = Path(__file__).parents[2] / "formats/offsite"
MIB = 1 << 20

# Messages of `api::offsite::Order`: add "x", remove "target", list, fill, end the fill, and resume.
ORDERS = [b"\5\0\1x", b"\5\1\6target", b"\5\2\0", b"\5\3\0", b"\5\4", b"\5\5"]


class Link:
    """Forwards connections to a server, and stalls after a number of bytes."""

    def __init__(self, server, budget):
        self.budget, self.listener = budget, socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, args=[tuple(server.place.s3.split(":"))], daemon=True).start()

    def accept(self, address):
        while True:
            ends = self.listener.accept()[0], socket.create_connection(address)
            for pair in [ends, ends[::-1]]:
                threading.Thread(target=self.forward, args=pair, daemon=True).start()

    def forward(self, source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(MIB):
                self.budget -= len(data)
                if self.budget > 0:
                    sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


def check_properties():
    receiver = Receiver()
    a = Server("a", 2, KVFS_REDUNDANCY="4+2").start().ready()
    site = [a, *(Server(name, 2, a, KVFS_REDUNDANCY="4+2").start() for name in "bc")]
    for server in site:
        server.ready()
    properties.create(a, receiver.url, (80 if IS_LONG else 5) * MIB + 1)
    assert a.run("status")["data"]["stripes"] > 0
    assert "no-backup" in str(a.run("doctor"))

    with contextlib.ExitStack() as stack:
        buckets = {"kvfs": Machine("bucket", **ROOT).start().ready().store()}
        if IS_LONG:
            buckets["garage"] = stack.enter_context(stores.garage())
        targets = {name: bucket_target(name, store) for name, store in buckets.items()} | {"target": "../target"}
        for name, target in targets.items():
            a.add(name)
            assert a.pull(target, name)["check"]["failure"] is None
        properties.create_later(a)
        expected = properties.observe(a)
        for name, target in targets.items():
            assert site[1].pull(target, name)["round"]["bytes"] < MIB
        before = a.newest_time()
        check_reports(site, targets)

        properties.destroy(a)
        if IS_LONG:
            a.run("gc --apply")
        for name, target in targets.items():
            site[2].pull(target, name, "--keep 1d")
        if IS_LONG:
            roll_back(site, before)
            properties.compare(site[2], expected)
        for server in site:
            server.destroy()

        for name in buckets:
            drill = Server(f"from-{name}")
            assert drill.backup(f"check {targets[name]} --content")["problems"] == []
            drill.restore(f"{targets[name]} --at {before}")
            properties.compare(drill, expected)
            drill.kill()

    spare = Server("spare", 2, KVFS_S3_DAY="1s").restore_metadata(f"../target --at {before}")
    check_permissions(spare)
    filled = spare.fill()
    assert filled["hold"] is None, f"{filled}\n{spare.log()[-3000:]}"
    properties.compare(spare, expected)
    check_pause(spare, receiver)
    fail_back(spare, expected)
    print(f"{len(expected)} properties came back through {len(targets)} targets")


def bucket_target(name, store):
    store.s3.create_bucket(Bucket="backups")
    os.makedirs(".aws", exist_ok=True)
    with open(".aws/credentials", "a") as file:
        file.write(f"[{name}]\naws_access_key_id = {store.key}\naws_secret_access_key = {store.secret}\n")
    return f"{store.url}/backups/site/a --profile {name}"


def check_reports(site, names):
    reported = site[0].run("status")["offsite"]
    assert [(backup["name"], backup["problem"]) for backup in reported] == [(name, None) for name in sorted(names)], (
        reported
    )
    assert "no-backup" not in str(site[0].run("doctor"))
    wanted = {f'kvfs_offsite_{kind}_age_seconds{{backup="{name}"}}' for kind in ["point", "check"] for name in names}
    until(
        lambda: any(
            wanted <= set(server.send("GET", "/metrics", token=server.admin_token())[1].split()) for server in site
        )
    )


def roll_back(site, time):
    first, *others = site
    filled = first.recover(f"../target --at {time} --rollback")["data"]
    for server in others:
        server.ready()
    first.pull()
    return filled


def check_permissions(server):
    """Only the admin token gives orders, and the token of a key file only pulls."""
    root = server.store()
    for line in ["backup add x", "backup remove target", "backup fill target --key target.key", "cluster resume"]:
        assert "admin token" in server.run(line, 4, ".", **root.as_own())
    session = json.loads(server.send("POST", "/v1/session", json.dumps({"id": root.key, "secret": root.secret}))[1])[
        "session"
    ]
    token = tomllib.loads(Path("target.key").read_text())["token"]
    # S3 takes signed requests for these paths, and responds with 405.
    for caller in ["root", session]:
        assert server.send("GET", "/v1/admin/status", token=caller)[0] == 200
        assert server.send("POST", "/v1/backup", b"\5\0", caller)[0] in (403, 405)
    for caller in ["root", session, token, None]:
        for order in ORDERS:
            assert server.send("POST", "/v1/admin/offsite", order, caller)[0] in (403, 405), (caller, order)
    assert server.send("POST", "/v1/admin/offsite", ORDERS[2], server.admin_token())[0] == 200

    interface = (GOLDEN.parents[1] / "interface.txt").read_text()
    routes = re.findall(r"^route server (\w+) (/v1/admin/\S+)$", interface, re.MULTILINE)
    assert len(routes) > 50
    for method, path in [*routes, ("GET", "/metrics"), ("GET", "/docs/large"), ("DELETE", "/docs/large")]:
        response = server.send(method, path, token=token)
        assert response[0] in (401, 403), (method, path, response)
    assert server.send("POST", "/v1/session", json.dumps({"token": token}))[0] in (401, 403)
    assert "fill-needed" in server.warnings()


def check_pause(server, receiver):
    s3 = server.store().s3
    s3.put_object(Bucket="expiring", Key="a")
    # A day lasts a second here, so by then the object has expired.
    server.until("the event waits", lambda status: status["readers"][0]["lag_seconds"] >= 4, "status")
    assert receiver.events() == [] and "rules-paused" in server.warnings()
    s3.head_object(Bucket="expiring", Key="a")
    server.run("cluster resume")
    until(lambda: receiver.events() and refusal(s3.head_object, Bucket="expiring", Key="a") == "404")
    assert "rules-paused" not in server.warnings()


def fail_back(spare, expected):
    """Restores at the first site. The long form then also moves the store by joins."""
    spare.store().s3.put_object(Bucket="later", Key="a", Body=b"at the second site")
    expected = expected | {"later buckets": properties.observe(spare)["later buckets"]}
    assert spare.pull()["round"]["bytes"] < MIB
    spare.kill()
    home = Server("home", 2).restore()
    properties.compare(home, expected)
    if IS_LONG:
        # The rules stay paused, so that they change none of the properties.
        home.run("meta release-hold --force")
        site = [Server(name, 2, home).start().ready() for name in "abc"]
        site[0].run("cluster remove home")
        home.destroy()
        site[0].until_safe()
        properties.compare(site[0], expected)


def check_mishaps():
    source, rotated = (Server(name, KVFS_BUCKETS="docs").start() for name in ["source", "rotated"])
    objects = {str(nth): os.urandom(16 * MIB) for nth in range(24 if IS_LONG else 5)}
    s3, total = source.ready().store().s3, 16 * MIB * len(objects)
    for key, body in objects.items():
        s3.put_object(Bucket="docs", Key=key, Body=body)
    source.add()
    kills = 4 if IS_LONG else 1
    for _ in range(kills):
        # The first pack is written before the third is fetched.
        link = Link(source, 72 * MIB)
        with stores.running([KVFS, "backup", "run", "target", "--key", "target.key", "--from", link.url]):
            until(lambda link=link: link.budget <= 0)
    kept = sum(path.stat().st_size for path in Path("target/packs").iterdir() if not path.suffix)
    assert kept > 2 * MIB and source.backup("list ../target")["points"] == []
    assert source.pull()["round"]["bytes"] < total - kept + MIB
    check_key_files(source)
    check_mount_point(source)
    source.destroy()

    server = Server("restored").restore_metadata()
    for _ in range(kills):
        # More than all requests that are in flight, so that some have ended.
        link = Link(server, 60 * MIB)
        with stores.running(
            [KVFS, "backup", "fill", "target", "--key", "target.key", "--endpoint", link.url],
            env=os.environ | {"KVFS_ADMIN_TOKEN": server.admin_token()},
        ):
            until(lambda link=link: link.budget <= 0)
        server.kill()
        server.start().until_fill_needed()
    assert "`kvfs status` there has the next step" in server.pull(code=4)
    assert "kvfs backup fill" in str(server.run("status")["warnings"])
    assert 0 < server.fill()["bytes"] < total
    server.has(objects)
    assert server.fill()["sent"] == 0

    server.pull()
    server.store().s3.delete_object(Bucket="docs", Key="0")
    in_place = "meta restore --from ../target --data-dir kvfs-data/meta --force"
    assert "kvfs cluster recover --from" in server.with_secrets(in_place, 4)
    assert roll_back([server], server.newest_time())["bytes"] < 17 * MIB
    server.has({"0": objects["0"]})
    server.run("cluster resume")
    check_lost_disk(server, objects)
    check_new_secret(rotated.ready())
    print(f"run and fill continued after a kill, {kills} of {kills} times")


def check_key_files(server):
    text = Path("target.key").read_text()
    fields = tomllib.loads(text)
    windows = text.replace("\n", "\r\n")
    for saved in [
        windows.encode("utf-8-sig"),
        windows.encode("utf-16"),
        text.replace("\n", " \n\n  ").strip().encode(),
        json.dumps(fields).encode(),
    ]:
        Path("saved.key").write_bytes(saved)
        server.pull(key="saved")
    for wrong in ["", text[:-10], SECRET]:
        Path("saved.key").write_text(wrong)
        error = server.pull(key="saved", code=2)
        assert "kvfs backup add" in error and fields["key"][16:48] not in error and SECRET not in error, error


def check_mount_point(server):
    os.mkdir("unmounted")
    for path in ["../unmounted", "../unmounted/below"]:
        assert "mount" in server.pull(path, code=4)
        assert "mount" in server.backup(f"check {path}", 3)
    assert os.listdir("unmounted") == [] and "offsite-behind" in server.warnings()

    # The packaged service has only variables, and is stopped by a signal.
    settings = dict(
        word.split("=")
        for word in shlex.split(Path(os.environ["MANUAL"], "../packaging/etc/backup.env").read_text(), comments=True)
    )
    own = dict(
        KVFS_BACKUP_FROM=f"http://{server.place.s3}",
        KVFS_BACKUP_KEY="target.key",
        KVFS_BACKUP_TARGET="target",
        TMPDIR="unmounted",
    )
    assert own.keys() < settings.keys()
    with stores.running([KVFS, *settings["ROLE"].split()], env=settings | own) as service:
        until(lambda: "offsite-behind" not in server.warnings())
        service.terminate()
        service.wait()
    assert os.listdir("unmounted") == [], "the scratch directory is left"


def check_lost_disk(server, objects):
    server.store().s3.put_object(Bucket="docs", Key="late", Body=noise("late", MIB))
    server.stop()
    shutil.rmtree(server.disks[0])
    os.mkdir(server.disks[0])
    server.start().until("the disk is empty", lambda status: "disk-unused" in str(status["warnings"]), "status")
    server.run(f"cluster replace {server.name} --force")
    assert server.backup("fill ../target", 11)["has_lost_objects"]
    server.ready().has(objects)
    server.store().s3.delete_object(Bucket="docs", Key="late")
    server.until(
        "nothing is lost",
        lambda filled: not filled["has_lost_objects"],
        "backup",
        "fill",
        "../target",
        "--key",
        "../target.key",
    )
    server.kill()


def check_new_secret(server):
    server.store().s3.put_object(Bucket="docs", Key="a", Body=b"old", ServerSideEncryption="AES256")
    server.add("old")
    assert "its own target" in server.pull(key="old", code=4)
    server.pull("../second", "old")
    before = server.newest_time("../second")
    server.stop()
    both = dict(KVFS_CLUSTER_SECRET=NEW_SECRET, KVFS_OLD_CLUSTER_SECRET=SECRET)
    server.settings |= both
    server.start().ready().store().s3.put_object(Bucket="docs", Key="a", Body=b"new", ServerSideEncryption="AES256")
    assert "secret has changed" in server.pull("../second", "old", code=4)
    server.backup("remove old")
    assert "does not know" in server.pull("../second", "old", code=4)
    server.add("new")
    assert "old --key" in server.pull("../second", "new", code=4)
    assert "mount" in server.pull("../unmounted", "new", "--key ../old.key", code=4)
    server.pull("../second", "new", "--key ../old.key")
    server.pull("../second", "new")
    check_unreadable_chunk(server)
    server.kill()

    newest = Server("newest", KVFS_CLUSTER_SECRET=NEW_SECRET)
    restore = "meta restore --data-dir ../refused --from"
    assert [point["has_secret"] for point in newest.backup("list ../second")["points"]] == [False, True, True]
    assert "KVFS_OLD_CLUSTER_SECRET" in newest.with_secrets(f"{restore} ../second --at {before}", 4)
    # Only the old key file opens this copy of the target. The check must fail, because the restore does.
    newest_key = newest.backup("list ../second")["points"][-1]["secret"]
    shutil.copytree("second", "without-key", ignore=shutil.ignore_patterns(newest_key))
    assert "no given key" in newest.with_secrets(f"{restore} ../without-key", 4)
    assert "only the cluster secret" in newest.backup("check ../without-key --key ../old.key", 4)
    earlier = Server("earlier", **both)
    for restored, at, body in [(newest, "", b"new"), (earlier, f"--at {before}", b"old")]:
        restored.restore(f"../second {at}").has({"a": body})
        restored.kill()


def check_unreadable_chunk(server):
    """Only the backup reads it, and the store must learn of the damage."""
    server.store().s3.put_object(Bucket="docs", Key="rotten", Body=noise("rotten", 2 * MIB))
    [chunk] = [path for path in Path(server.disks[0]).glob("**/chunks/*/*") if path.stat().st_size == 2 * MIB]
    chunk.write_bytes(bytes(2 * MIB))
    server.add("third")
    server.pull("../third", "third", code=11)
    server.until("the chunk is unreadable", lambda status: status["data"]["unreadable"] == 1, "status")


def check_targets():
    import offsite_targets

    offsite_targets.check_all(Server("source", KVFS_BUCKETS="docs").start().ready())


def check_upgrade():
    """Upgrades a store with two backups of the last release.

    The backup `early` is upgraded before the store, as the manual says. The backup `late` keeps running with the old program.
    """
    server, old_site = Server("source", KVFS_BUCKETS="docs"), Machine("old-site")
    server.binary = old_site.binary = os.environ["KVFS_LAST_RELEASE_BIN"]
    s3, objects = server.start().ready().store().s3, {}

    def put(key):
        objects[key] = key.encode() * 100_000
        s3.put_object(Bucket="docs", Key=key, Body=objects[key])

    def backup_run(name):
        return [
            "backup",
            "run",
            f"../{name}",
            "--key",
            f"../{name}.key",
            "--from",
            f"http://{server.place.s3}",
            "--keep",
            "30d",
        ]

    def until_point(name):
        server.until(
            f"{name} has all objects",
            lambda listed: any(point["objects"] == len(objects) for point in listed["points"]),
            "backup",
            "list",
            f"../{name}",
            "--key",
            f"../{name}.key",
        )

    put("first")
    for name in "early", "late":
        Path(f"{name}.key").write_text(json.dumps(server.kvfs("backup", "add", name)))
        assert old_site.kvfs(*backup_run(name), "--once")["check"]["failure"] is None
    put("before the upgrade")
    with (
        stores.running([KVFS, *backup_run("early")], cwd="other-site"),
        stores.running([old_site.binary, *backup_run("late")], cwd=old_site.name),
    ):
        until_point("early")
        until_point("late")
        assert server.backup("check ../early --content")["problems"] == []

        server.stop()
        server.binary = KVFS
        server.start().ready()
        put("after the upgrade")
        until_point("early")
        until_point("late")

    # The old program keeps copying, and checks the metadata of its own level. It cannot read that of a higher level, so
    # it then refuses a check, and does not report damage.
    old_point = server.newest_time("../late")
    old_check = "backup", "check", "../late", "--key", "../late.key", "--content"
    if server.kvfs("version")["level"] == old_site.kvfs("version")["level"]:
        assert old_site.kvfs(*old_check)["problems"] == []
    else:
        assert "upgrade this program" in old_site.kvfs(*old_check, code=4)
    assert old_site.kvfs(*backup_run("late"), "--once")["round"]["objects"] == len(objects)

    # The new program checks the points of the old one, and continues the backup.
    assert server.backup("check ../late --content")["problems"] == []
    assert server.pull("../late", "late")["round"]["objects"] == len(objects)
    assert "offsite-behind" not in server.warnings()
    assert "failed" not in [point["state"] for point in server.backup("list ../late")["points"]]
    server.kill()

    for name, at in ("early", ""), ("late", f"--at {old_point}"):
        restored = Server(f"from-{name}").restore(f"../{name} {at}")
        restored.has(objects)
        restored.kill()
    print("both backups ran during the upgrade, and restore all objects")


def check_old_store():
    """The commands of this release name the store as the side to upgrade, and a backup run still protects it."""
    server = Server("source", KVFS_BUCKETS="docs")
    server.binary = os.environ["KVFS_RELEASE_0_8_BIN"]
    server.start().ready().store().s3.put_object(Bucket="docs", Key="a", Body=b"old")
    Path("target.key").write_text(json.dumps(server.kvfs("backup", "add", "target")))
    assert "Upgrade the store" in str(server.pull()["warnings"])
    for line in ["backup add other", "backup remove target", "backup fill ../target", "cluster resume"]:
        assert "Upgrade the store" in server.with_secrets(line, 4), line
    assert [backup["name"] for backup in server.kvfs("status")["offsite"]] == ["target"]
    server.kill()
    Server("restored").restore().has({"a": b"old"})
    print("each command has said that the store must be upgraded")


def write_golden():
    """Writes a monthly point, an expired point, and a forgotten base of the newest point. It needs libfaketime."""

    def pull(day):
        clock = dict(
            LD_PRELOAD=str(next(Path("/usr/lib").rglob("libfaketimeMT.so.1"))),
            FAKETIME=f"@2026-12-{day}:00:00",
            FAKETIME_DONT_FAKE_MONOTONIC="1",
        )
        server.run(f"backup run ../target --from http://{server.place.s3} --key ../target.key --once", **clock)

    server = Server("writer", 6, KVFS_REDUNDANCY="4+2").start().ready()
    properties.create(server, "http://127.0.0.1:1/", 256 * 1024 + 1)
    assert server.run("status")["data"]["stripes"] > 0
    server.add()
    for day in ["02 10", "10 10", "18 10"]:
        pull(day)
    properties.create_later(server)
    expected = properties.observe(server)
    pull("18 11")
    server.backup("prune ../target --keep 1d --keep-monthly 12")
    server.backup("forget ../target --at p3")
    shutil.copytree("target", sys.argv[2], ignore=shutil.ignore_patterns("reserve"))
    Path(sys.argv[2], "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


def check_golden():
    from offsite_reader import Target

    for golden in sorted(GOLDEN.iterdir()):
        target = Target(golden, SECRET)
        first, *_, last = target.points.values()
        assert b"first version" in target.listed(first)
        assert b"after the first point" in target.listed(last) - target.listed(first)
        assert noise("large", 1000) in {chunk[:1000] for chunk in target.listed(last)}
        checked = last["base"] if target.format == 1 else max(target.points)
        assert any(note["checked"] == checked and note["failure"] is None for note in target.notes.values())
        full, log = target.metadata(last)
        assert any(b"later" in commands for commands in log.values())

        server = Server(f"from-{golden.name}")
        Path(server.name, "full").write_bytes(full)
        server.run("meta verify full")
        shutil.copytree(golden, f"{server.name}/target")
        assert server.backup("check target --content")["problems"] == []
        kept = [f"p{int(name[:10])}-{name[11:15]}" for name in target.points if target.is_kept(name)]
        plan = server.backup("prune target --keep 1d --dry-run")
        assert [point["id"] for point in plan["points"]] == kept and len(kept) == 2, plan
        assert ("monthly" in plan["points"][0]["reasons"]) == (target.format == 2), plan
        server.backup("get target docs/large large")
        assert Path(server.name, "large").read_bytes() == noise("large", 256 * 1024 + 1)
        server.restore("target")
        properties.compare(server, json.loads((golden / "expected.json").read_text()))
        server.kill()
        for pack in Path(server.name, "target/packs").iterdir():
            pack.unlink()
        server.backup("check target", 11)
        assert [point["state"] for point in server.backup("list target")["points"]] == ["failed", "failed"]
        print(f"the target {golden.name} restores, and has {len(target.chunks)} chunks")


def check_old_level():
    """A restore brings back the level of its backup, also into servers that have long had a higher one."""
    shutil.copytree(GOLDEN / "1", "target")
    expected = json.loads((GOLDEN / "1/expected.json").read_text())
    a = Server("a").restore()
    b, c = (Server(name, joins=a).start().ready() for name in "bc")
    a.store().s3.create_bucket(Bucket="newer")

    c.kill()
    # Without --at, the command would only continue the first restore.
    newest = a.backup("list ../target")["points"][-1]["id"]
    a.recover(f"../target --at {newest} --rollback --lost c")
    b.ready()
    properties.compare(b, expected)

    # Only a store at the minimum level knows the command that deletes a bucket with its uploads.
    s3 = b.store().s3
    assert "newer" not in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]
    s3.create_bucket(Bucket="brief")
    s3.create_multipart_upload(Bucket="brief", Key="unfinished")
    s3.delete_bucket(Bucket="brief")


prepare_directory()
{
    "properties": check_properties,
    "mishaps": check_mishaps,
    "targets": check_targets,
    "upgrade": check_upgrade,
    "old-store": check_old_store,
    "golden": check_golden,
    "old-level": check_old_level,
    "write": write_golden,
}[sys.argv[1]]()
