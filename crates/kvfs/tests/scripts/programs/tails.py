"""A store with one voter loses that voter's data directory, and no acknowledged change."""

import atexit
import contextlib
import itertools
import os
import shutil
import sys
import tarfile
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from botocore.exceptions import BotoCoreError, ClientError
from machines import ROOT, Machine
from minio_tools import send
from stores import KVFS, refusal, until

SETTINGS = dict(ROOT, KVFS_CLUSTER_SECRET="0123456789abcdef" * 4, KVFS_BUCKETS="docs")
GOLDEN = Path(__file__).parents[2] / "formats/tails"
WRITERS = 4


class Load:
    """Puts and deletes. A request without a response may have either result."""

    def __init__(self):
        self.exists, self.numbers, self.acknowledged = {}, itertools.count(), []

    @contextlib.contextmanager
    def on(self, machine):
        s3, is_over = machine.store().s3, threading.Event()
        s3.meta.events.register_first("needs-retry.s3", give_up)
        with ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(self.write, s3, is_over) for _ in range(WRITERS)]
            try:
                self.advance()
                yield
            finally:
                is_over.set()
        for writer in writers:
            writer.result()

    def advance(self):
        goal = len(self.acknowledged) + 40
        until(lambda: len(self.acknowledged) >= goal)

    def write(self, s3, is_over):
        while not is_over.is_set():
            number = next(self.numbers)
            key = str(number)
            try:
                s3.put_object(Bucket="docs", Key=key, Body=key.encode() * 500)
                if number % 3 == 0:
                    s3.delete_object(Bucket="docs", Key=key)
                self.exists[key] = number % 3 != 0
                self.acknowledged.append(key)
            except (BotoCoreError, ClientError):
                is_over.wait(0.1)

    def check(self, machine):
        s3 = machine.store().wait().s3
        pages = s3.get_paginator("list_objects_v2").paginate(Bucket="docs")
        listed = {entry["Key"] for page in pages for entry in page.get("Contents", [])}
        wrong = [key for key, exists in self.exists.items() if exists != (key in listed)]
        assert not wrong, f"{len(wrong)} of {len(self.exists)} acknowledged changes are lost: {wrong[:10]}"
        for key in listed.intersection(self.acknowledged[-60:]):
            assert s3.get_object(Bucket="docs", Key=key)["Body"].read() == key.encode() * 500


def give_up(caught_exception, **_):
    if caught_exception:
        raise caught_exception


def new_data_dir(machine):
    """Gives a machine an empty data directory, on another device than its disks."""
    link = Path(machine.name, "kvfs-data")
    if link.is_symlink():
        shutil.rmtree(link.resolve())
        link.unlink()
    link.symlink_to(tempfile.mkdtemp(dir="/dev/shm"))
    atexit.register(shutil.rmtree, link.resolve(), ignore_errors=True)
    return machine


def until_tails(machine, state):
    """Waits until the disks have a metadata backup, and the log replicas are in the given state."""
    machine.until(
        state,
        lambda status: status["backup_age_seconds"] is not None and (status["tails"] or {}).get("state") == state,
        "status",
    )


def recover(machine, *options):
    until(lambda: send(f"http://{machine.place.s3}/readyz") and Path(machine.name, "kvfs-data/client.toml").exists())
    return machine.kvfs("cluster", "recover", *options)["plan"]


def kill_under_load(voter, load):
    """Returns the key of a user who was removed just before."""
    user = voter.kvfs("user", "add", "ann", "--read", "docs")
    with load.on(voter):
        voter.kvfs("user", "remove", "ann")
        voter.kill()
    return user["id"], user["secret"]


def one_server(rounds):
    machine, load = new_data_dir(Machine("one", 6, **SETTINGS)).start().ready(), Load()
    for _ in range(int(rounds)):
        until_tails(machine, "other-device")
        removed = kill_under_load(machine, load)
        plan = recover(new_data_dir(machine).start())
        load.check(machine.ready())
        assert refusal(machine.store(*removed).s3.list_buckets) == "InvalidAccessKeyId"
        assert plan["is_complete"], plan
    machine.kill()
    print(f"{rounds} recoveries are complete, with {len(load.exists)} keys")


def pair(name, binary=KVFS):
    voter = Machine(f"a{name}", 2, **SETTINGS)
    other = Machine(f"b{name}", 2, KVFS_JOIN=voter.place.cluster, **SETTINGS)
    for machine in voter, other:
        machine.binary = binary
        machine.start().ready()
    voter.until_safe()
    return voter, other


def lose_voter(voter, other, load):
    until_tails(voter, "other-server")
    removed = kill_under_load(voter, load)
    plan = recover(other, "--lost", voter.name)
    load.check(other)
    assert refusal(other.store(*removed).s3.list_buckets) == "InvalidAccessKeyId"
    assert plan["may_lack"].startswith("only changes that"), plan
    other.kill()
    print(f"{len(load.exists)} keys survive {voter.name}")


def two_servers(rounds):
    for nth in range(int(rounds)):
        lose_voter(*pair(nth), Load())


def upgrade():
    for order in -1, 1:
        machines, load = pair(order, os.environ["KVFS_LAST_RELEASE_BIN"]), Load()
        with load.on(machines[0]), load.on(machines[1]):
            for machine in machines[::order]:
                machine.stop()
                machine.binary = KVFS
                machine.start().ready()
                load.advance()
        machines[0].until_safe()
        lose_voter(*machines, load)


def write_golden(path):
    """Writes the disks of a store whose last changes are only in its tails. Run it for a new format."""
    machine = new_data_dir(Machine("golden", 2, **SETTINGS)).start().ready()
    until_tails(machine, "other-device")
    s3 = machine.store().s3
    for key in "kept", "deleted":
        s3.put_object(Bucket="docs", Key=key, Body=b"in a tail")
    s3.delete_object(Bucket="docs", Key="deleted")
    machine.kill()
    with tarfile.open(path, "x:gz") as archive:
        for disk in map(Path, machine.disks):
            archive.add(disk, disk.name)


def golden():
    archives = sorted(GOLDEN.iterdir())
    assert archives
    for archive, has_tails in itertools.product(archives, (True, False)):
        machine = Machine("golden", 2, **SETTINGS)
        shutil.unpack_archive(archive, machine.name)
        if not has_tails:
            for disk in machine.disks:
                shutil.rmtree(f"{disk}/kvfs/tail")
        plan = recover(machine.start())
        assert (plan["is_complete"], plan["objects"]) == (has_tails, int(has_tails)), plan
        if has_tails:
            assert machine.ready().store().s3.get_object(Bucket="docs", Key="kept")["Body"].read() == b"in a tail"
        machine.destroy()


SCENARIOS = dict(one=one_server, two=two_servers, upgrade=upgrade, golden=golden, write=write_golden)
SCENARIOS[sys.argv[1]](*sys.argv[2:])
