"""The steps that `--check` prints move a full MinIO cluster onto its own drives, while an application uses it."""

import datetime
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from machines import Place, isolate, shell
from minio_tools import mc, policy_file, send, status, with_key
from moves import MAY_END, Application, total, until_fetched
from stores import KVFS, Store, compare, start_server, until

isolate()
# On smaller drives, the ballast and the metadata would take most of the free space.
DRIVE_BYTES = 1 << 30
ROOT, URLS = ("admin", "the root password"), "http://minio{1...3}/run/host/data{1...2}"
VARIABLES = dict(
    PATH=f"{os.getcwd()}/bin:{os.environ['PATH']}",
    HOME=os.getcwd(),
    MINIO_ROOT_USER=ROOT[0],
    MINIO_ROOT_PASSWORD=ROOT[1],
    MINIO_UPDATE="off",
    MINIO_CALLHOME_ENABLE="off",
    MINIO_BROWSER="off",
    MINIO_CI_CD="1",
)
HOSTS = {f"minio{nth}": Place() for nth in range(1, 4)}
DRIVES = [f"{host}/data{nth}" for host in HOSTS for nth in (1, 2)]
Path("hosts").write_text("".join(f"{place.s3.split(':')[0]} {name}\n" for name, place in HOSTS.items()))
Path("nsswitch.conf").write_text("hosts: files\n")
shell("mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf && mkdir /run/host bin")
shell(f"ln -s {KVFS} bin/minio && ln -s {KVFS} bin/kvfs")
for drive in DRIVES:
    shell(f"mkdir -p {drive} && mount -t tmpfs -o size={DRIVE_BYTES} none {drive}")

# `photos` has most of the data, and `vault` has locks. MinIO does not list one key of `hidden`.
application = Application({"photos": False, "docs": True, "vault": True, "hidden": False})


def on(host, line):
    own_files = f"mount --rbind {host} /run/host && hostname {host}"
    return [*HOSTS[host].prefix, "unshare", "--mount", "--uts", "sh", "-c", f"{own_files} && {line}"]


def run(line, *codes):
    """Runs a command on the first server, which must exit with 0 or one of `codes`. Returns its output."""
    done = subprocess.run(
        on("minio1", line), env=VARIABLES, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    assert done.returncode in (codes or [0]), f"{line}: exit code {done.returncode}\n{done.stdout}"
    return done.stdout


def start(line, port):
    servers = [start_server(on(host, f"exec {line}"), log=f"{host}-{port}.log", env=VARIABLES) for host in HOSTS]
    until(lambda: all(send(f"http://{host}:{port}/minio/health/cluster")[0] == 200 for host in HOSTS))
    return servers, Store(f"http://minio2:{port}", *ROOT).wait()


def stop(servers):
    for server in servers:
        server.kill()
        server.wait()


def used_shares():
    return [shutil.disk_usage(drive).used / DRIVE_BYTES for drive in DRIVES]


def empty_trash():
    """Releases the space of deleted objects, as MinIO does every five minutes.

    Its setting `delete_cleanup_interval` has no effect on a server that has just started.
    """
    entries = [entry for drive in DRIVES for entry in Path(drive, ".minio.sys/tmp/.trash").glob("*")]
    # MinIO may be removing the same entries.
    subprocess.run(["rm", "-rf", *entries], check=False)


def fill(minio):
    for line in f"""mb s/photos s/hidden
        mb --with-versioning s/docs
        mb --with-lock s/vault
        admin policy create s gallery {policy_file("Allow s3:* photos photos/* docs docs/*")}
        admin user add s ann secret-of-ann
        admin group add s staff ann
        admin policy attach s gallery --group staff
        admin user svcacct add s ann --access-key job --secret-key secret-of-job --policy {policy_file("Allow s3:GetObject photos/*")}""".splitlines():
        mc(minio, line)

    application.use(minio)
    for key in "k/below", "k":
        application.put("hidden", key, 200_000)
    assert list(minio.contents("hidden", False)) == ["k"]

    until_2090 = dict(ObjectLockRetainUntilDate=datetime.datetime(2090, 1, 1, tzinfo=datetime.timezone.utc))
    for key, lock in [
        ("kept", until_2090 | dict(ObjectLockMode="COMPLIANCE")),
        ("held", dict(ObjectLockLegalHoldStatus="ON")),
        ("mixed", {}),
        ("mixed", until_2090 | dict(ObjectLockMode="GOVERNANCE")),
        ("mixed", {}),
        ("open", dict(Tagging="a=b", Metadata={"color": "red"})),
    ]:
        application.put("vault", key, 300_000, **lock)

    for nth in range(60):
        application.put("docs", f"report-{nth % 20}", 1_500_000 if nth % 15 == 0 else 20_000)
    application.delete("docs", "report-1")

    nth = 0
    while min(used_shares()) < 0.8:
        nth += 1
        if nth % 20 == 0:
            application.upload("photos", f"film-{nth:04}", 6 << 20)
        else:
            application.put("photos", f"photo-{nth:04}", 5000 if nth % 3 == 0 else (2 << 20) + nth)


def versions_in(store):
    """Returns the number of versions and delete markers of each key."""
    found = {}
    for bucket in application.model:
        for page in store.s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
            for entry in page.get("Versions", []) + page.get("DeleteMarkers", []):
                name = f"{bucket}/{entry['Key']}"
                found[name] = found.get(name, 0) + 1
    return found


def times(store):
    pages = store.s3.get_paginator("list_objects_v2").paginate(Bucket="photos")
    return {entry["Key"]: int(entry["LastModified"].timestamp()) for page in pages for entry in page["Contents"]}


def check_users(store):
    ann, job = with_key(store, "ann").s3, with_key(store, "job").s3
    assert status(job.head_object, Bucket="photos", Key="photo-0001") == 200
    assert status(ann.list_objects_v2, Bucket="vault") == 403
    assert status(job.put_object, Bucket="photos", Key="k", Body=b"x") == 403
    assert "no-expiry" in mc(store, "admin user svcacct info s job")
    assert "ann" in mc(store, "admin accesskey info s job")


def change_unfetched_objects():
    """The last photos in the order of the import are those that do not fit yet."""
    large = [key for key, version in application.current("photos").items() if version[1] > 1 << 20]
    copied, replaced, deleted = sorted(key for key in large if key.startswith("photo-"))[-3:]
    application.copy("photos", copied, "the-only-copy")
    application.delete("photos", copied)
    application.put("photos", replaced, 1000)
    application.delete("photos", deleted)
    application.read("photos", "the-only-copy")


def main():
    old_servers, old = start(f"{os.environ['MINIO']} server '{URLS}'", 9000)
    fill(old)
    full, vault = min(used_shares()), old.contents("vault", True)
    application.use(with_key(old, "ann"))
    application.start("photos", "docs")

    steps = run(f"minio server --check '{URLS}'", 1)
    port, urls = re.search(r"--address :(\d+)", steps)[1], re.search(r"^ +(http://.*)", steps, re.M)[1]
    exports = " && ".join(re.findall(r"^ +(export .*)", steps, re.M))
    first, last, comparison, freeing, ending = re.findall(r"^ +(kvfs .*)", steps, re.M)

    def operate(line, *codes):
        return run(f"{exports} && {line}", *codes)

    def read_status():
        application.check()
        empty_trash()
        found = json.loads(operate("kvfs status --output json"))
        Path("status.log").write_text(json.dumps([found["moves"], found["warnings"], used_shares()]))
        return found

    # The fetch waits for space while the application still uses MinIO.
    new_servers, new = start(f"minio server --address :{port} '{urls}'", port)
    application.until_sent(50)
    operate(first, 0, 10)
    until(lambda: any("no-space" in (move["stall"] or {}) for move in read_status()["moves"]))
    waiting = read_status()
    assert total(waiting, "fetched", "bytes") < total(waiting, "remote", "bytes") and waiting["health"]["other_files"]
    fullest = max(used_shares())
    # A drive below 10 GiB keeps a tenth as its reserve.
    assert fullest < 0.9, used_shares()

    # This is the pause.
    application.stop()
    operate(last)
    operate(comparison)
    assert compare(old, new, "docs", True) > 60 and times(old) == times(new)
    at_switch = versions_in(old)
    application.use(with_key(new, "ann"))
    change_unfetched_objects()
    application.start("photos", "docs")
    application.until_sent(100)

    mc(old, "admin user disable s ann")
    assert "add --yes" in operate(freeing, 2)
    assert versions_in(old) == at_switch
    operate(f"{freeing} --yes")
    until_fetched(read_status)

    # The delete of `k` has kept `k/below`, which MinIO lists from then on.
    advice = until(lambda: re.search(r"`(kvfs import [^`]* --keep-times s3://hidden)`", json.dumps(read_status())))
    assert list(old.contents("hidden", False)) == ["k/below"] and MAY_END not in operate("kvfs status")
    operate(advice[1])
    until(lambda: read_status() and versions_in(old) == {"vault/kept": 1, "vault/held": 1, "vault/mixed": 2})
    until(lambda: read_status() and MAY_END in operate("kvfs status"))
    assert "Nothing was changed" in operate(last, 2)
    operate(ending)
    stop(old_servers)
    application.until_sent(50)
    application.stop()

    # The new servers take over MinIO's port. With MinIO's own list, they would be a new, empty store.
    stop(new_servers)
    urls = re.search(r" by (http://.*)", run(f"minio server '{URLS}'", 1))[1]
    new = start(f"minio server '{urls}'", 9000)[1]
    versions = application.verify(new)
    assert new.contents("vault", True) == vault
    check_users(new)
    print(
        f"drives that are {full:.0%} full reach {fullest:.0%} before the freeing, and end at {max(used_shares()):.0%}"
    )
    print(f"{versions} versions have their hashes, after {application.requests} requests without an error")


try:
    main()
except Exception:
    shell("tail -n 8 *.log")
    raise
finally:
    application.stopping.set()
