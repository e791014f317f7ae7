"""A user who may only write publishes to a RabbitMQ that refuses to tell that user whether the exchange exists.

RabbitMQ 4.2.6 and 4.3.0 demand the permission `configure` for a passive declaration. To get the same refusal from
every release, a relay turns that declaration into an ordinary one.
"""

import contextlib
import socket
import struct
import threading

import real_brokers
from rabbitmq_store import Sender, take_keys

METHOD, DECLARE_EXCHANGE = 1, struct.pack(">HH", 40, 10)
# The flags precede an empty table of arguments and the end of the frame.
FLAGS, PASSIVE = -6, 1
declarations = []


def forward_requests(client, upstream):
    with contextlib.suppress(OSError), client.makefile("rb") as frames:
        upstream.sendall(frames.read(8))
        while len(header := frames.read(7)) == 7:
            kind, _, size = struct.unpack(">BHI", header)
            rest = bytearray(frames.read(size + 1))
            if kind == METHOD and rest.startswith(DECLARE_EXCHANGE):
                declarations.append(rest[FLAGS] & PASSIVE)
                rest[FLAGS] &= ~PASSIVE
            upstream.sendall(header + rest)
        upstream.shutdown(socket.SHUT_WR)


def forward_responses(client, upstream):
    with contextlib.suppress(OSError):
        while data := upstream.recv(65536):
            client.sendall(data)
        client.shutdown(socket.SHUT_WR)


def relay(listener):
    while True:
        ends = listener.accept()[0], socket.create_connection(("127.0.0.1", real_brokers.port_of(broker.address)))
        for forward in forward_requests, forward_responses:
            threading.Thread(target=forward, args=ends, daemon=True).start()


broker = real_brokers.start()
broker.control("add_user", "only-writes", real_brokers.PASSWORD)
broker.control("set_permissions", "only-writes", "^$", ".*", "^$")
listener = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=relay, args=[listener], daemon=True).start()
relayed = f"127.0.0.1:{listener.getsockname()[1]}"
sender = Sender()

broker.create("existing")
sender.connect("existing", broker.url("existing").replace(broker.address, relayed), "only-writes")
keys = sender.put("existing", 20)
sender.until_delivered("existing")
assert sorted(take_keys(broker, "existing")) == keys
assert declarations and all(declarations), declarations
print("each event arrives once, although the broker refuses the passive declaration")

sender.connect("missing", broker.url("missing").replace(broker.address, relayed), "only-writes")
keys = sender.put("missing", 20)
sender.until_refused("missing", "no exchange 'missing'")
broker.create("missing")
sender.until_delivered("missing")
assert sorted(take_keys(broker, "missing")) == keys
print("the status names a missing exchange, and its events wait for it")
