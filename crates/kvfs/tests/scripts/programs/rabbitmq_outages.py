"""RabbitMQ restarts, blocks its publishers for longer than the heartbeats allow silence, and freezes."""

import contextlib
import signal
import time
from pathlib import Path

import real_brokers
from rabbitmq_store import Sender, take_keys
from stores import until

# A connection ends after 60 seconds without a heartbeat.
ALARM_SECONDS = 75


def connection_threads():
    names = []
    for thread in Path(f"/proc/{sender.server.process.pid}/task").iterdir():
        with contextlib.suppress(OSError):
            names.append((thread / "comm").read_text())
    return sum(name.startswith("lapin") for name in names)


def open_sockets():
    """Returns the number of established connections to the broker, without that of this script."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    return sum(row[2].endswith(f":{real_brokers.port_of(broker.address):04X}") and row[3] == "01" for row in rows) - 1


def expect_once(keys):
    sender.until_delivered("events")
    arrived = take_keys(broker, "events")
    assert sorted(arrived) == keys, arrived


broker = real_brokers.start()
broker.create("events")
sender = Sender()
sender.connect("events", broker.url("events"))
expect_once(sender.put("events", 40, "first"))
assert (connection_threads(), open_sockets()) == (1, 1)

broker.process.terminate()
broker.process.wait()
keys = sender.put("events", 40, "restart")
sender.until_refused("events", "the connection to")
broker.start()
expect_once(keys)
print("after a restart, each event arrives once")

broker.control("set_vm_memory_high_watermark", "absolute", "1MB")
broker.control("eval", "(fun Wait() -> rabbit_alarm:get_alarms() == [] andalso Wait() end)().")
keys = sender.put("events", 40, "alarm")
sender.until_refused("events", "low on memory")
time.sleep(ALARM_SECONDS)
broker.control("set_vm_memory_high_watermark", "0.6")
expect_once(keys)
print(f"after an alarm of {ALARM_SECONDS} s, each event arrives once")

# The first attempt times out on an open connection, and the later ones while they connect.
broker.process.send_signal(signal.SIGSTOP)
keys = sender.put("events", 40, "frozen")
sender.until_refused("events", "does not respond")
for _ in range(3):
    until(lambda: (connection_threads(), open_sockets()) == (0, 0))
    until(lambda: (connection_threads(), open_sockets()) == (1, 1))
broker.process.send_signal(signal.SIGCONT)
sender.until_delivered("events")
assert sorted(set(take_keys(broker, "events"))) == keys
until(lambda: (connection_threads(), open_sockets()) == (0, 0))
print("neither a frozen broker nor an idle connection leaves a thread or a socket behind")

assert "lapin" not in sender.server.log(), sender.server.log()[-3000:]
