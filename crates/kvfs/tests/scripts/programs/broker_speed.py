"""Measures how fast a backlog drains to a real broker, against MinIO, and the rate of puts while it is frozen."""

import itertools
import os
import signal
import statistics
import time

import real_brokers
from broker_load import create_open_bucket, in_parallel, wait_for_count
from minio_tools import InPlace

EVENTS = int(os.environ.get("BENCH_EVENTS", 50_000))
RUNS, SECONDS = int(os.environ.get("BENCH_RUNS", 7)), float(os.environ.get("BENCH_SECONDS", 1.5))
# MinIO's rate is taken from at most this many seconds.
MINIO_SECONDS = 20
# Longer than the ten seconds after which kvfs gives up on a message.
LONG_FREEZE_SECONDS = 12

broker = real_brokers.start()
numbers = itertools.count()


def serve(stream, program):
    """Starts a store that sends an event for each put below `data/sent/`."""
    broker.create(stream)
    settings = broker.minio_variables(stream) | dict(QUEUE_DIR=os.path.abspath(f"{stream}-queue"))
    variables = {f"MINIO_NOTIFY_{broker.kind.upper()}_{name}_1": value for name, value in settings.items()}
    server = InPlace(f"{stream}-data", program, **variables)
    s3 = server.ready().s3
    create_open_bucket(s3, "data")
    rule = dict(QueueArn=f"arn:minio:sqs::1:{broker.kind}", Events=["s3:ObjectCreated:*"])
    rule["Filter"] = dict(Key=dict(FilterRules=[dict(Name="prefix", Value="sent/")]))
    s3.put_bucket_notification_configuration(Bucket="data", NotificationConfiguration={"QueueConfigurations": [rule]})
    return server


def put(server, folder, names):
    """Puts an empty object for each name, and returns their number."""
    done = []

    def work(connection):
        for name in names:
            connection.put(f"data/{folder}/{name}")
            done.append(name)

    assert in_parallel([server.store.url.removeprefix("http://")], work) == 0, "puts have failed"
    return len(done)


def drain_rate(server, stream, seconds):
    """Builds a backlog while the broker is down. Returns the events per second from the first arrival on."""
    broker.kill()
    put(server, "sent", itertools.islice(numbers, EVENTS))
    # The store must not begin before the broker can be asked for its count.
    server.process.send_signal(signal.SIGSTOP)
    broker.start()
    assert broker.count(stream) == 0
    server.process.send_signal(signal.SIGCONT)

    wait_for_count(broker, stream, 1)
    first, begun = broker.count(stream), time.monotonic()
    while (count := broker.count(stream)) < EVENTS and time.monotonic() < begun + seconds:
        time.sleep(0.1)
    elapsed = time.monotonic() - begun
    print(f"{stream}: {count - first} events of a backlog of {EVENTS} in {elapsed:.1f} s")
    return (count - first) / elapsed


def put_rate(server, folder, seconds=SECONDS):
    """Returns the number of puts in a window, and their rate."""
    begun = time.monotonic()
    count = put(server, folder, iter(lambda: time.monotonic() < begun + seconds and str(next(numbers)), False))
    return count, count / (time.monotonic() - begun)


def window(server, state):
    """Returns the rate of puts. Afterwards, waits for their events, so that they do not slow the next window."""
    before = broker.count("kvfs")
    if state == "frozen":
        broker.process.send_signal(signal.SIGSTOP)
    count, rate = put_rate(server, "unsent" if state == "unused" else "sent")
    broker.process.send_signal(signal.SIGCONT)
    if state != "unused":
        wait_for_count(broker, "kvfs", before + count)
    return rate


with serve("minio", os.environ["MINIO"]) as minio:
    theirs = drain_rate(minio, "minio", MINIO_SECONDS)
with serve("kvfs", None) as kvfs:
    ours = drain_rate(kvfs, "kvfs", 600)
    print(f"a backlog drains at {ours:.0f} events/s, and at {theirs:.0f} from MinIO: {ours / theirs:.2f} times")

    # The state `unused` shows the rate without the work of sending: the rule selects none of its puts.
    rates = {"running": [], "frozen": [], "unused": []}
    for _, state in itertools.product(range(RUNS), rates):
        rates[state].append(window(kvfs, state))
    medians = {state: statistics.median(measured) for state, measured in rates.items()}
    for state, measured in rates.items():
        print(f"broker {state}: {medians[state]:.0f} puts/s, from {min(measured):.0f} to {max(measured):.0f}")
    broker.process.send_signal(signal.SIGSTOP)
    print(f"broker frozen for {LONG_FREEZE_SECONDS} s: {put_rate(kvfs, 'sent', LONG_FREEZE_SECONDS)[1]:.0f} puts/s")
    kept = {state: medians["frozen"] / medians[state] for state in ("running", "unused")}
    print(f"puts keep {kept['running']:.2f} of their rate, and {kept['unused']:.2f} of that without events")

assert ours >= 5 * theirs, "the backlog drains less than five times as fast as MinIO's"
assert kept["running"] >= 0.95, "a frozen broker slows the puts"
