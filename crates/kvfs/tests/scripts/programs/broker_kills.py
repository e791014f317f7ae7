"""Kills a real broker and each of three servers while events flow. Each event must arrive, in the order of its key.

Each key is written several times, each time with one more byte, so the size in an event tells which put it reports.
"""

import collections
import concurrent.futures
import os
import sys
import time
from pathlib import Path

import real_brokers
from broker_load import create_open_bucket, in_parallel, wait_for_count
from machines import ROOT, Machine

PUTS_PER_KEY = 5
KEYS = int(os.environ.get("BENCH_EVENTS") or sys.argv[3]) // PUTS_PER_KEY

broker = real_brokers.start()
broker.create("events")
first = Machine("a", **ROOT).start().ready()
joining = dict(KVFS_CLUSTER_SECRET=first.kvfs("cluster", "token")["secret"], KVFS_JOIN=first.place.cluster)
servers = {"a": first} | {name: Machine(name, **joining).start().ready() for name in "bc"}
first.until_voters("abc")

Path("a/login").write_text(f"{real_brokers.USER}:{real_brokers.PASSWORD}")
login = ["--token-file", "login"] if broker.kind == "amqp" else []
first.kvfs("target", "add", "broker", broker.url("events"), *login)
create_open_bucket(first.store().s3, "data")
first.kvfs("bucket", "notify", "data", "--target", "broker", "--events", "put")


def write(keys):
    keys = iter(keys)

    def work(connection):
        for key in keys:
            for size in range(PUTS_PER_KEY):
                connection.put(f"data/{key}", size)

    return in_parallel([server.place.s3 for server in servers.values()], work)


def wait_until_delivered():
    # A slow machine may need longer than one wait, so wait for the bulk first.
    wait_for_count(broker, "events", written * PUTS_PER_KEY * 0.9)
    first.until("no event waits", lambda status: [it["waiting"] for it in status["readers"]] == [0], "status")


def leader():
    (name,) = (it["name"] for it in first.kvfs("cluster", "list") if it["coordinator"]["leader"])
    return name


# Any server may be the one that sends the events, so the two others are killed after the leader.
spared, written, begun = dict(servers), 0, time.monotonic()
for nth, role in enumerate(["the broker", "the leader", "a second server", "the third server"]):
    victim = broker if nth == 0 else spared.pop(leader() if nth == 1 else min(spared))
    keys, before = range(written, KEYS * (nth + 1) // 4), broker.count("events")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writing = pool.submit(write, keys)
        wait_for_count(broker, "events", before + len(keys) * PUTS_PER_KEY // 10)
        arrived = broker.count("events") - before
        victim.kill()
        if victim is broker:
            broker.start()
            assert writing.result() == 0, "puts have failed because of the broker"
        else:
            writing.result()
            victim.start().ready()
            first.until_voters("abc")
    written = keys.stop
    wait_until_delivered()
    print(
        f"{role} was killed after {arrived} of {len(keys) * PUTS_PER_KEY} events: "
        f"{writing.result()} puts were repeated, {time.monotonic() - begun:.0f} s"
    )

# For each key, the size of each event by its sequencer, in the order of their first arrival.
arrivals = collections.defaultdict(dict)
messages = broker.read("events")
for message in messages:
    described = message.record()["s3"]["object"]
    arrivals[described["key"]].setdefault(described["sequencer"], described["size"])
assert len(arrivals) == KEYS, len(arrivals)
for key in range(KEYS):
    events = arrivals[str(key)]
    # A put that was repeated can have two events.
    assert list(dict.fromkeys(events.values())) == list(range(PUTS_PER_KEY)), (key, events)
    assert list(events) == sorted(events), (key, events)
distinct = sum(map(len, arrivals.values()))
print(f"the events of all {KEYS * PUTS_PER_KEY} puts arrived in order; {len(messages) - distinct} were repeats")
