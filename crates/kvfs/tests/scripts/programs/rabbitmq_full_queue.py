"""One of two queues of an exchange is full, and rejects messages. The other one must get few repeats."""

import time
from collections import Counter

import real_brokers
from rabbitmq_store import Sender, take_keys

LENGTH, UPLOADS = 5, 40
# The pauses of 1, 2, 4, 8, 16 and 32 seconds allow seven attempts in this time. A slow machine makes fewer.
SECONDS, ATTEMPTS = 90, 7

broker = real_brokers.start()
broker.create("healthy")
broker.channel.queue_declare("full", durable=True, arguments={"x-max-length": LENGTH, "x-overflow": "reject-publish"})
broker.channel.queue_bind("full", "healthy", "new")
sender = Sender()
sender.connect("healthy", broker.url("healthy"))

begun = time.monotonic()
keys = sender.put("healthy", UPLOADS)
sender.until_refused("healthy", "basic.nack")
time.sleep(max(0, begun + SECONDS - time.monotonic()))
copies = Counter(take_keys(broker, "healthy"))
print(f"{UPLOADS} uploads gave the healthy queue {copies.total()} messages in {SECONDS} s")
repeated = {key: count for key, count in copies.items() if count > 1}
assert len(repeated) == 1 and max(repeated.values()) <= ATTEMPTS, repeated

# The queue gets a consumer, which it must not outrun for long. No event may be missing in either queue.
taken = []
while not set(keys) <= set(taken):
    assert time.monotonic() < begun + 900, taken
    taken += take_keys(broker, "full")
    time.sleep(0.05)
sender.until_delivered("healthy")
assert sorted(taken) == keys, taken
copies.update(take_keys(broker, "healthy"))
print(f"after the repair, the full queue has got each event once, and the healthy one {copies.total()} messages")
assert sorted(copies) == keys and copies.total() <= 3 * UPLOADS, copies
