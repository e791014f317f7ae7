"""A server has run as root once, and has left files on its disks that its usual user may not open."""

import os
import shutil
import tempfile

from machines import ROOT, Machine, shell
from stores import KVFS, until

OWNER = "65534:65534"
AS_USER = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]


def start(machine, prefix):
    machine.place.prefix = prefix
    return machine.start()


def put(machine, key):
    s3 = machine.ready().store().s3
    until(lambda: s3.put_object(Bucket="docs", Key=key, Body=key.encode()))


def steps(status):
    return [warning["text"] for warning in status["warnings"] if warning["code"] == "disk-failed"]


# The user may have no access to the checkout.
os.umask(0o022)
with tempfile.TemporaryDirectory() as home:
    os.chdir(home)
    machine = Machine("a", 2, KVFS_BUCKETS="docs", **ROOT)
    machine.binary = shutil.copy(KVFS, home)
    shell(f"chown -R {OWNER} {home}")
    for prefix, key in (AS_USER, "first"), ([], "second"):
        put(start(machine, prefix), key)
        machine.stop()

    shell(f"chown -R {OWNER} a/kvfs-data")
    start(machine, AS_USER)
    machine.until("both disks have failed", lambda status: len(steps(status)) == 2, "status")
    for disk, step in zip(machine.disks, sorted(steps(machine.kvfs("status"))), strict=True):
        assert "Permission denied" in step and f"`chown -R {OWNER} {disk}`" in step, step
        shell(step.split("`")[1])

    machine.until("both disks work", lambda status: not steps(status), "status")
    s3 = machine.ready().store().s3
    assert until(lambda: s3.get_object(Bucket="docs", Key="second"))["Body"].read() == b"second"
    machine.stop()
