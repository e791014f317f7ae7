"""Slows down a link and then a disk of three servers under load. The status must name each, and forget it."""

import atexit
import itertools
import os
import pathlib
import threading
import time

import machines
from botocore.exceptions import BotoCoreError, ClientError
from machines import ROOT, Machine, shell

OBJECT_BYTES = 256 << 10
NAMED_WITHIN = 120
FORGOTTEN_WITHIN = 60
# Longer than the period that the status judges.
EVEN_FOR = 90

machines.isolate()
atexit.register(machines.end_all)


def upload(machine):
    s3 = machine.store().s3
    for nth in itertools.count():
        try:
            s3.put_object(Bucket="data", Key=f"{machine.name}/{nth}", Body=os.urandom(OBJECT_BYTES))
        except (BotoCoreError, ClientError) as error:
            print(f"an upload through {machine.name} has failed: {error}", flush=True)
        time.sleep(1)


def notes():
    return [note for note in a.kvfs("status")["notes"] if " slow" in note]


def wait_for(what, condition, seconds):
    begun = time.monotonic()
    while not condition(found := notes()):
        assert time.monotonic() - begun < seconds, f"not within {seconds} s: {what}; the notes are {found}"
        time.sleep(2)
    print(f"{what} after {time.monotonic() - begun:.0f} s", *found, sep=": ", flush=True)


def wait_until_named(what, beginning, wrong):
    def is_named(found):
        assert not any(note.startswith(wrong) for note in found), found
        return len(found) == 1 and found[0].startswith(beginning)

    wait_for(f"{what} is named", is_named, NAMED_WITHIN)


def shape_link_of_c(action, options=""):
    """Changes both directions of the cable between the third machine and the bridge."""
    shell(f"tc qdisc {action} dev v3 root {options} && tc -n n3 qdisc {action} dev eth0 root {options}")


source = pathlib.Path(__file__).parents[4] / "testing/bench/c/slow_sync.c"
shell(f"cc -shared -fPIC -o slow_sync.so '{source}'")
library = dict(LD_PRELOAD=os.path.abspath("slow_sync.so"))
a = Machine("a", 2, KVFS_BUCKETS="data", **ROOT, **library).start().ready()
token = dict(KVFS_CLUSTER_SECRET=a.kvfs("cluster", "token")["secret"], KVFS_JOIN=a.place.cluster)
b, c = Machine("b", 2, **token, **library), Machine("c", 2, **token, **library)
for machine in b, c:
    machine.start().ready()
a.until_voters("abc")
a.until_safe()
for machine in a, b, c:
    threading.Thread(target=upload, args=[machine], daemon=True).start()

end = time.monotonic() + EVEN_FOR
while time.monotonic() < end:
    assert not (found := notes()), found
    time.sleep(5)
print(f"nothing is named during {EVEN_FOR} s of an even load", flush=True)

shape_link_of_c("add", "tbf rate 8mbit burst 32k latency 200ms")
wait_until_named("the link", "the network between server c and servers a and b ", wrong="the disk")
shape_link_of_c("del")
wait_for("the link is forgotten", lambda found: not found, FORGOTTEN_WITHIN)

marker = pathlib.Path(f"{b.disks[1]}.slow")
marker.touch()
wait_until_named("the disk", f"the disk b:{b.disks[1]} ", wrong="the network")
marker.unlink()
wait_for("the disk is forgotten", lambda found: not found, FORGOTTEN_WITHIN)
a.until_safe()
