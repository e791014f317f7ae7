"""What the sources of a recovery or a restore have in common, and where they differ. The argument names the case.

file [long]   One running server, or three, roll back to a file from `kvfs meta backup`.
plans         The plans of all sources have the same form.
stopped       A stopped coordinator keeps its key file, its access keys and its hold.
"""

import contextlib
import os
import shutil
import sys
from pathlib import Path
from unittest.mock import patch

import stores
from offsite_server import NEW_SECRET, SECRET, Server, prepare_directory
from stores import KVFS, refusal, until

OBJECTS = {"kept": b"kept" * 2000, "second": b"second" * 2000}
LATER = {"later": b"later" * 2000}
PASSWORD = "the-first-password"
FROM_FILE = "cluster recover --from ../backup.kvfs"
DRY_RUN = "dry run   nothing was changed"


def put(server, objects):
    for key, body in objects.items():
        server.store().s3.put_object(Bucket="docs", Key=key, Body=body)


def keys(server):
    return {entry["Key"] for entry in server.store().s3.list_objects_v2(Bucket="docs")["Contents"]}


def reads(server, user):
    return refusal(server.store(f"{user}-key", PASSWORD).s3.head_object, Bucket="docs", Key="kept") is None


def text(server, line, code=0):
    """Returns the text of a command that has the cluster secret, followed by its errors."""
    done = server.execute(line, code, KVFS_CLUSTER_SECRET=SECRET)
    return done.stdout + done.stderr


def labels(output):
    return [label for line in output.splitlines() if (label := line[:10].strip())]


def create_store(names):
    """Starts servers with two objects and two users."""
    site = [Server(name) for name in names]
    for server in site:
        if len(site) > 1:
            server.settings["KVFS_JOIN"] = ",".join(other.place.cluster for other in site)
        server.start()
    for server in site:
        server.ready()
    site[0].store().s3.create_bucket(Bucket="docs")
    put(site[0], OBJECTS)
    for user in "ann", "bob":
        site[0].run(f"user add {user} --read docs --id {user}-key --secret-env PASSWORD", PASSWORD=PASSWORD)
    return site


def check_bad_files(server):
    server.run("meta backup --out ../encrypted.kvfs --key-file ../master.key")
    whole = Path("backup.kvfs").read_bytes()
    middle = len(whole) // 2
    Path("truncated.kvfs").write_bytes(whole[:middle])
    Path("damaged.kvfs").write_bytes(whole[:middle] + bytes([whole[middle] ^ 1]) + whole[middle + 1 :])
    Path("letter.txt").write_text("This file is a letter, and not a backup.\n" * 10)
    for name, expected in [
        ("encrypted.kvfs", "`kvfs meta decrypt "),
        ("truncated.kvfs", "the rest is missing"),
        ("damaged.kvfs", "is damaged"),
        ("letter.txt", "not a metadata snapshot"),
    ]:
        error = text(server, f"cluster recover --from ../{name} --rollback --force", 1)
        assert name in error and expected in error, error


def check_refusals(server):
    refused = server.with_secrets(f"{FROM_FILE} --force", 4)
    assert (refused["outcome"], refused["recovered"]) == ("refused", False), refused
    shown = text(server, FROM_FILE, 4)
    assert "obstacle" in labels(shown) and "add --rollback" in shown, shown

    assert "in this terminal" in server.run(f"{FROM_FILE} --rollback", 2)
    error = server.run(f"{FROM_FILE} --rollback --force", 4, KVFS_CLUSTER_SECRET=NEW_SECRET)
    assert "is not that of the server" in error, error
    assert "after the time in --at" in text(server, f"{FROM_FILE} --rollback --at 2020-01-01", 3)


def check_plan(site):
    planned = site[0].with_secrets(f"{FROM_FILE} --rollback --dry-run")
    assert (planned["outcome"], planned["source"], planned["id"]) == ("planned", "file", "backup.kvfs"), planned
    plan = planned["plan"]
    assert plan["is_rollback"] and plan["servers"] == [server.name for server in site], plan
    assert (plan["objects"], plan["later_names"], plan["disabled_keys"]) == (2, ["docs/later"], ["ann-key"]), plan


def check_pause(site):
    for server in site:
        server.ready().has(OBJECTS)
        assert keys(server) == set(OBJECTS)
        assert reads(server, "bob") and not reads(server, "ann")
    assert "`kvfs cluster resume`" in site[0].run("status")["hold_deletes"]
    assert "rules-paused" in site[0].warnings()


def check_rollback(site):
    shown = text(site[-1], f"{FROM_FILE} --rollback")
    for expected in [
        "metadata  a backup file",
        "point     backup.kvfs of ",
        "plan      roll the store back on " + ", ".join(server.name for server in site),
        "docs/later",
        "ann-key",
        "restored  the store is now at the backup file backup.kvfs",
        "run `kvfs cluster resume`",
    ]:
        assert expected in shown, f"{expected}\n{shown}"
    assert not {"obstacle", "copy", "filled", "missing"} & set(labels(shown)), shown
    check_pause(site)


def check_repetition(site):
    """The same command changes nothing, even with a copy of the file, but the command that it prints rolls back."""
    first = site[0]
    put(first, LATER)
    shutil.copy("backup.kvfs", "copy.kvfs")
    repeated = first.with_secrets("cluster recover --from ../copy.kvfs --rollback")
    assert repeated["outcome"] == "already-restored" and repeated["is_paused"], repeated
    command = repeated["new_rollback"]
    assert command in text(first, "cluster recover --from ../copy.kvfs --rollback") and " --at " in command
    first.has(LATER)

    again = first.with_secrets(command.removeprefix("kvfs "))
    assert (again["outcome"], again["recovered"], again["plan"]["later_names"]) == ("restored", True, ["docs/later"])
    check_pause(site)
    resumed = first.run("cluster resume")
    assert resumed["rules_resumed"] and resumed["hold_released"], resumed
    assert first.run("status")["hold_deletes"] is None and "rules-paused" not in first.warnings()


def check_lost_data(server):
    """A file cannot bring back an object whose chunks were deleted."""
    server.run("meta backup --out ../second.kvfs")
    server.store().s3.delete_object(Bucket="docs", Key="second")
    line = "cluster recover --from ../second.kvfs --rollback"

    def is_data_gone():
        server.run("gc --apply")
        return server.with_secrets(f"{line} --dry-run --force")["lost_names"] == ["docs/second"]

    until(is_data_gone)
    shown = text(server, line, 4)
    assert "docs/second" in shown and "a backup file cannot bring back" in shown, shown
    assert keys(server) == {"kept"}

    forced = server.with_secrets(f"{line} --force", 11)
    assert forced["outcome"] == "restored" and forced["has_lost_objects"], forced
    server.ready().has({"kept": OBJECTS["kept"]})
    assert "--force" in server.run("cluster resume", 4)
    assert server.run("cluster resume --force")["hold_released"]


def check_new_server():
    server = Server("new", KVFS_AWAIT_RESTORE="true").start()
    until(Path("new/kvfs-data/client.toml").exists)
    assert "a backup file has only the metadata" in text(server, f"{FROM_FILE} --rollback --force", 4)
    assert server.send("GET", "/readyz")[0] == 503


def file(scale=None):
    site = create_store("abc" if scale == "long" else "a")
    first = site[0]
    first.run("meta backup --out ../backup.kvfs")
    put(first, LATER)
    first.run("keys disable ann-key")

    check_bad_files(first)
    check_refusals(first)
    check_plan(site)
    first.has(OBJECTS | LATER)
    assert first.run("status")["hold_deletes"] is None
    assert not Path("a/kvfs-data/meta.planned").exists()

    check_rollback(site)
    check_repetition(site)
    check_lost_data(first)
    for server in site:
        server.kill()
    check_new_server()
    print("these servers have rolled back to a file:", *(server.name for server in site))


def check_form(server, line, source):
    """Checks the text of a dry run, and returns the names of its JSON fields."""
    line += " --dry-run"
    shown = server.execute(line, KVFS_CLUSTER_SECRET=SECRET).stdout
    first, second, third, fourth, *_ = labels(shown)
    assert (first, fourth) == ("metadata", "plan"), shown
    assert second in ("complete", "may lack") and third in ("found", "point"), shown
    assert shown.splitlines()[-1] == DRY_RUN, shown

    report = server.with_secrets(line)
    assert (report["outcome"], report["source"], report["recovered"]) == ("planned", source, False), report
    return set(report)


def plans():
    site = create_store("abc")
    first = site[0]
    first.until_voters("abc")
    first.run("meta backup --out ../backup.kvfs")
    first.add()
    first.pull()
    fields = set(first.run("cluster recover"))
    assert check_form(first, f"{FROM_FILE} --rollback", "file") == fields
    assert check_form(first, "cluster recover --from ../target --rollback", "restore-point") == fields
    first.until("the disks have a backup", lambda status: status["backup_age_seconds"] is not None, "status")

    def lose_data_dirs(servers):
        for server in servers:
            server.kill()
        for server in servers:
            shutil.rmtree(Path(server.name, "kvfs-data"))
            server.start()
        for server in servers:
            until(Path(server.name, "kvfs-data/client.toml").exists)
        for server in site:
            until(lambda server=server: server.send("GET", "/readyz")[0] == 503)

    lose_data_dirs(site[1:])
    assert check_form(first, "cluster recover --force", "survivor") == fields
    lose_data_dirs(site)
    assert check_form(first, "cluster recover --force", "disks") == fields
    print(f"the plans of four sources have the same {len(fields)} fields")


@contextlib.contextmanager
def coordinator(machine):
    """Runs a coordinator without a cluster secret, and directs all commands to it."""
    address = stores.free_address()
    command = [KVFS, "coord", "--addr", address, "--data-dir", "coord"]
    with (
        patch.dict(os.environ, KVFS_COORD=address, KVFS_ADMIN_TOKEN=SECRET[::-1]),
        stores.running(command, cwd=machine.name, log=f"{machine.name}.log"),
    ):
        machine.until("the coordinator responds", bool, "meta", "info")
        yield


def check_key_file():
    """The file `cluster.key` decrypts the URL keys of a coordinator without a cluster secret."""
    machine = Server("roles", 0)
    key_file = Path("roles/coord/cluster.key")
    with coordinator(machine):
        url_keys = machine.run("urlkey rotate --secret-file url.key")
        machine.run("meta backup --out backup.kvfs")
    key = key_file.read_bytes()

    for line in ["coord members recover --accept-loss", "meta restore --from backup.kvfs --force"]:
        old_files = Path("roles", machine.run(f"{line} --data-dir coord")["kept"])
        assert (old_files / "tables.redb").exists() and not (old_files / key_file.name).exists(), line
        with coordinator(machine):
            assert machine.run("urlkey list") == url_keys
        assert key_file.read_bytes() == key, line


def check_other_hold(server):
    """`kvfs cluster resume` leaves the hold of `kvfs meta restore` to the command that ends it."""
    server.run("meta backup --out ../backup.kvfs")
    server.stop()
    server.with_secrets("meta restore --from ../backup.kvfs --data-dir kvfs-data/meta --force")
    hold = server.start().ready().run("status")["hold_deletes"]
    for flags in "", "--force":
        error = server.run(f"cluster resume {flags}", 4)
        assert "nothing was changed" in error and "`kvfs meta release-hold`" in error, error
    assert hold and server.run("status")["hold_deletes"] == hold
    server.run("meta release-hold --force")
    assert not server.run("cluster resume")["hold_released"]


def check_missing_secret(server):
    """After a change of the cluster secret, only both secrets show which access keys are unchanged."""
    server.run("meta backup --out ../before-change.kvfs")
    server.add()
    server.pull()
    server.run("keys disable ann-key")
    server.stop()
    both = dict(KVFS_CLUSTER_SECRET=NEW_SECRET, KVFS_OLD_CLUSTER_SECRET=SECRET)
    server.settings |= both
    server.start().ready()
    server.stop()

    # The copy stands for a coordinator of the separate roles, because a server's directory takes no target.
    for backup in "../target", "../before-change.kvfs":
        directory = Path(shutil.copytree("a/kvfs-data/meta", "coord"))
        line = f"meta restore --from {backup} --data-dir ../coord --force"
        tables = (directory / "tables.redb").read_bytes()
        assert "KVFS_OLD_CLUSTER_SECRET" in server.run(line, 1, KVFS_CLUSTER_SECRET=SECRET)
        assert (directory / "tables.redb").read_bytes() == tables and not (directory / "restoring").exists()
        assert server.run(line, **both)["disabled_keys"] == ["ann-key"]
        shutil.rmtree(directory)


def stopped():
    check_key_file()
    (server,) = create_store("a")
    check_other_hold(server)
    check_missing_secret(server)
    print("a stopped coordinator has kept its key file, its access keys and its hold")


prepare_directory()
{"file": file, "plans": plans, "stopped": stopped}[sys.argv[1]](*sys.argv[2:])
