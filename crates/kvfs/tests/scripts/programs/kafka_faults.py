"""Sends events to a Kafka of three brokers that offers only old versions, has a quota, and loses brokers.

Each case has a target, a bucket and a topic of the same name. Further arguments select checks, such as `quota`.
"""

import os
import sys
import time
from pathlib import Path

from kafka_cluster import METADATA, PRODUCE, SASL_AUTHENTICATE, Cluster
from machines import ROOT, Machine
from real_brokers import PASSWORD, USER
from stores import until

# kvfs closes the connections of a target after 30 s without an event.
IDLE_SECONDS = 35

kafka = Cluster(os.path.abspath(sys.argv[2])).start()
server = Machine("server", **ROOT).start().ready()
s3 = server.store().s3
Path("server/login").write_text(f"{USER}:{PASSWORD}\n")
uploaded = {}


def add(name, addresses, *options):
    server.kvfs("target", "add", name, f"kafka://{','.join(addresses)}/{name}", *options)
    s3.create_bucket(Bucket=name)
    server.kvfs("bucket", "notify", name, "--target", name, "--events", "put")
    uploaded[name] = []


def upload(name, count):
    for _ in range(count):
        uploaded[name].append(str(len(uploaded[name])))
        s3.put_object(Bucket=name, Key=uploaded[name][-1])


def expect(name, condition):
    def holds(status):
        return any(reader["name"] == name and condition(reader) for reader in status["readers"])

    server.until(name, holds, "status")


def expect_problem(name, reason):
    expect(name, lambda reader: reader["waiting"] > 0 and reason in str(reader.get("problem")))


def expect_arrival(name):
    """Waits for the events of all uploads, and returns the number of repeats."""
    expect(name, lambda reader: reader["waiting"] == 0 and not reader.get("problem"))
    arrived = [message.record()["s3"]["object"]["key"] for message in kafka.read(name)]
    assert set(arrived) == set(uploaded[name]), (name, arrived)
    return len(arrived) - len(uploaded[name])


def check_versions():
    def offer(name, highest):
        for node in kafka.nodes.values():
            node.relay.highest = highest
        kafka.create(name)
        add(name, [kafka.nodes[1].relay.address], "--token-file", "login")
        upload(name, 20)

    offers = {
        "event-hubs": {METADATA: 5, PRODUCE: 7, SASL_AUTHENTICATE: 1},
        "kafka-2-1": {METADATA: 7, PRODUCE: 7, SASL_AUTHENTICATE: 0},
        "lowest": {METADATA: 4, PRODUCE: 3, SASL_AUTHENTICATE: 0},
        "latest": {},
    }
    for name, highest in offers.items():
        offer(name, highest)
        expect_arrival(name)

    offer("too-old", {METADATA: 3})
    expect_problem("too-old", "no common version of Kafka's request Metadata")
    for node in kafka.nodes.values():
        node.relay.highest = {}
    expect_arrival("too-old")
    print(f"events arrive with the versions of {', '.join(offers)}; the status names a lack of common versions")


def check_quota():
    # The events wait for the topic, so that they come in full batches. Each of those costs a pause of more than 10 s.
    kafka.set_quota("kvfs", 512)
    add("quota", [kafka.address])
    upload("quota", 40)
    kafka.create("quota", leaders=(1,))
    expect_problem("quota", "its quota for the user or the client id kvfs is exceeded")
    assert expect_arrival("quota") == 0
    kafka.set_quota("kvfs", None)
    print("the status names a quota, and each event arrives once")


def check_lost_controller():
    kafka.create("fenced", leaders=(2,))
    add("fenced", [kafka.nodes[number].address for number in (2, 1, 3)])
    upload("fenced", 1)
    expect_arrival("fenced")

    kafka.cut_from_controller(2)
    until(lambda: kafka.leaders("fenced") <= {1, 3})
    upload("fenced", 1)
    expect_arrival("fenced")
    assert 2 not in kafka.describe().brokers and kafka.nodes[2].process.poll() is None

    kafka.reconnect_to_controller()
    until(lambda: 2 in kafka.describe().brokers)
    print("a single event arrives while the first broker of the URL has no controller")


def check_dead_bootstrap():
    for name in "idle", "busy":
        kafka.create(name)
        add(name, [kafka.nodes[3].address])
    upload("idle", 1)
    expect_arrival("idle")
    idle_at = time.monotonic() + IDLE_SECONDS
    while time.monotonic() < idle_at:
        upload("busy", 1)
        expect_arrival("busy")

    kafka.nodes[3].kill()
    for name in "idle", "busy":
        upload(name, 60)
    for name in "idle", "busy":
        expect_arrival(name)
    print("events arrive while the only broker of the URL is dead, also after the connections were idle")


# The last check leaves a broker dead.
checks = dict(versions=check_versions, quota=check_quota, controller=check_lost_controller, dead=check_dead_bootstrap)
for chosen in sys.argv[3:] or checks:
    checks[chosen]()
server.stop()
