"""Restores whose metadata is written while the store is stopped: `roles`, `golden`, or `write PATH`.

The golden stores were stopped halfway through `kvfs backup restore`, so `write` needs a binary that has that command.
"""

import contextlib
import json
import os
import shutil
import sys
import tarfile
from pathlib import Path
from unittest.mock import patch

import stores
from offsite_server import SECRET, Server, prepare_directory
from stores import KVFS, until

GOLDEN = Path(__file__).parents[2] / "formats/restores"
OBJECTS = {"kept": b"kept" * 100, "deleted": b"deleted" * 100}


def back_up(server, target="target"):
    """Gives a new server two objects and a restore point, and returns its S3 client."""
    s3 = server.start().ready().store().s3
    s3.create_bucket(Bucket="docs")
    for key, body in OBJECTS.items():
        s3.put_object(Bucket="docs", Key=key, Body=body)
    server.add(target)
    server.pull(f"../{target}", target)
    return s3


def check_advice(machine, command):
    """Waits until the status advises this command. It must never advise one that does not exist."""
    machine.until(
        f"the status advises {command}",
        lambda status: command in json.dumps([status["verdict"], status["warnings"]]),
        "status",
    )
    status = json.dumps(machine.run("status"))
    assert "backup restore" not in status and "backup resume" not in status, status


def check_resume(machine):
    """Ends the pause, and returns whether that has also ended a hold on deletes."""
    check_advice(machine, "kvfs cluster resume")
    resumed = machine.run("cluster resume")
    assert resumed["rules_resumed"], resumed
    assert machine.run("status")["hold_deletes"] is None and "rules-paused" not in machine.warnings()
    assert not machine.run("cluster resume")["rules_resumed"]
    return resumed["hold_released"]


def finish_restore(roles):
    check_advice(roles, "kvfs backup fill")
    assert "has not copied all data" in roles.run("cluster resume", 4)
    assert roles.backup("fill ../target")["completes_restore"]
    roles.ready().has(OBJECTS)
    check_resume(roles)
    print(f"{roles.name}: the backup is restored, and the store has resumed")


def check_up():
    up = Server("up", 0)
    restore = "meta restore --from ../target --at p1 --data-dir kvfs-data/meta"
    assert "KVFS_CLUSTER_SECRET" in up.run(restore, 2)
    assert up.with_secrets(restore)["objects"] == len(OBJECTS)
    secret = Path("up/kvfs-data/secrets/cluster")
    secret.parent.mkdir(0o700)
    secret.touch(0o600)
    secret.write_text(SECRET)
    with stores.running([KVFS, "up", "--addr", up.place.s3], cwd="up", log="up.log"):
        finish_restore(up)
        assert "stop its coordinator" in up.with_secrets(f"{restore} --force", 4)


def check_processes():
    roles = Server("roles", 0)
    roles.with_secrets("meta restore --from ../target --data-dir coord")
    coord, *nodes = (stores.free_address() for _ in range(4))
    lines = [
        *(f"dn --id dn{nth} --addr {address} --data-dir dn{nth}" for nth, address in enumerate(nodes)),
        f"coord --addr {coord} --data-dir coord --dns {','.join(nodes)}",
        f"edge --addr {roles.place.s3} --coord-url http://{coord}",
    ]
    token = dict(KVFS_ADMIN_TOKEN=SECRET[::-1])
    variables = os.environ | token | dict(KVFS_CLUSTER_SECRET=SECRET, EDGE_URLKEY_SECRET="0" + SECRET)
    with contextlib.ExitStack() as stack:
        for line in lines:
            stack.enter_context(stores.running([KVFS, *line.split()], cwd="roles", env=variables, log="roles.log"))
        roles.ready()
        assert "--coord" in roles.run("cluster resume", 3, KVFS_ENDPOINT=roles.place.s3, **token)
        stack.enter_context(patch.dict(os.environ, KVFS_COORD=coord, **token))
        finish_restore(roles)


def check_roles():
    source = Server("source")
    back_up(source)
    source.kill()

    check_up()
    check_processes()

    # The roles use a passphrase as it is, so they could not decrypt the keys of this store.
    source = Server("stretched", KVFS_CLUSTER_SECRET="a passphrase that the server stretches")
    back_up(source, "stretched-target")
    assert "passphrase" in source.with_secrets("meta restore --from ../stretched-target --data-dir ../refused", 4)
    assert not Path("refused").exists()


def golden_servers():
    return Server("new"), Server("rolled-back", 2)


def write_golden():
    """Writes a new server that has not started yet, and a server that was killed after the metadata of its rollback."""
    new, rolled_back = golden_servers()
    s3 = back_up(rolled_back)
    s3.delete_object(Bucket="docs", Key="deleted")
    rolled_back.run("gc --apply")
    s3.put_object(Bucket="docs", Key="later", Body=b"later")
    rolled_back.stop()
    rolled_back.backup("restore ../target --force")
    rolled_back.start().until_fill_needed().kill()
    new.backup("restore ../target")
    with tarfile.open(sys.argv[2], "x:gz") as archive:
        for name in [new.name, rolled_back.name, "target"]:
            # Servers and backups create their reserves of space again.
            archive.add(name, filter=lambda entry: None if entry.name.endswith(("/ballast", "/reserve")) else entry)


def check_new_server(server):
    # The restore may have missed the data directory. The server must not begin an empty store then.
    right, wrong = Path(server.name, "kvfs-data/meta"), Path(server.disks[0], "meta")
    right.rename(wrong)
    assert "Move that directory" in server.refusal()
    wrong.rename(right)

    server.start().until_fill_needed()
    check_advice(server, "kvfs backup fill")
    assert server.fill()["completes_restore"]
    server.has(OBJECTS)
    assert not check_resume(server), "the data restore has ended the hold, because that loses nothing"


def check_rolled_back_server(server):
    # The rollback is unfinished without a disk of its restore point, although no object is lost.
    absent = server.disks.pop()
    server.start().until_fill_needed()
    check_advice(server, "kvfs backup fill")
    assert len(server.backup("fill ../target", 10)["disks_down"]) == 1
    server.stop()
    server.disks.append(absent)
    server.start().ready()
    until(lambda: all(disk["health"] == "Up" for disk in server.run("disk list")))

    assert server.fill()["hold"], "the disks still have the later object"
    server.has(OBJECTS)
    assert server.store().s3.list_objects_v2(Bucket="docs")["KeyCount"] == len(OBJECTS)
    assert check_resume(server)


def check_golden():
    archives = sorted(GOLDEN.iterdir())
    assert archives
    new, rolled_back = golden_servers()
    for archive in archives:
        shutil.unpack_archive(archive)
        check_new_server(new)
        new.destroy()
        check_rolled_back_server(rolled_back)
        rolled_back.destroy()
        shutil.rmtree("target")
        print(f"{archive.name}: both restores are finished")


prepare_directory()
{"roles": check_roles, "golden": check_golden, "write": write_golden}[sys.argv[1]]()
