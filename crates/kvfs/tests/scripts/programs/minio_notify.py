"""MinIO's variables, admin calls and drives become targets for Kafka and AMQP. No real broker is needed."""

import contextlib
import json
import socket
import struct
import threading
from pathlib import Path

import msgpack
from argon2.low_level import Type, hash_secret_raw
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305
from minio_shards import write
from minio_tools import InPlace, admin, encrypted, status
from stores import until

PASSWORD = "s3cr3t"


class AmqpGreeter:
    """Begins AMQP's handshake, keeps the client's response with its login, and hangs up."""

    def __init__(self):
        self.socket, self.responses = socket.create_server(("127.0.0.1", 0)), []
        self.address = f"127.0.0.1:{self.socket.getsockname()[1]}"
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        start = struct.pack(">HHBBII5sI5s", 10, 10, 0, 9, 0, 5, b"PLAIN", 5, b"en_US")
        while True:
            with self.socket.accept()[0] as client, client.makefile("rb") as stream, contextlib.suppress(OSError):
                self.responses.append(stream.read(8))
                client.sendall(struct.pack(">BHI", 1, 0, len(start)) + start + b"\xce")
                self.responses.append(stream.read(int.from_bytes(stream.read(7)[3:], "big")))

    def has_login(self, user):
        return any(f"\0{user}\0{PASSWORD}".encode() in it for it in self.responses)


def variables(kind, name, **settings):
    return {f"MINIO_NOTIFY_{kind}_{key}{name}".upper(): value for key, value in settings.items()}


def targets(server):
    listed = json.loads(server.kvfs("target", "list", "--output", "json")[1])
    return {it["name"]: it["url"] for it in listed["targets"]}


def subscribe(store, name):
    rule = dict(QueueArn=f"arn:minio:sqs::{name}", Events=["s3:ObjectCreated:*"])
    rules = {"QueueConfigurations": [rule]}
    return status(store.s3.put_bucket_notification_configuration, Bucket="docs", NotificationConfiguration=rules)


def change(store, line, call="PUT set-config-kv"):
    code, body, _ = admin(store, call, encrypted(store, line))
    assert PASSWORD.encode() not in body, body
    return code


def get(store, key):
    code, body, _ = admin(store, f"GET get-config-kv?key={key.replace(':', '%3A')}")
    assert code == 200, body
    secret = hash_secret_raw(store.secret.encode(), body[:32], 1, 64 << 10, 4, 32, Type.ID)
    cipher, nonce = [AESGCM, ChaCha20Poly1305][body[32]](secret), body[33:41]
    data = b"\x80" + cipher.encrypt(nonce + bytes(4), b"", None)
    return cipher.decrypt(nonce + struct.pack("<I", 1), body[41:], data).decode()


def from_variables():
    broker = AmqpGreeter()
    kafka = dict(enable="on", brokers=broker.address, topic="t")
    login = dict(sasl="on", sasl_username="ann", sasl_password=PASSWORD, sasl_mechanism="sha512")
    amqp = dict(enable="on", url=f"amqp://ann:{PASSWORD}@{broker.address}", exchange="e", exchange_type="fanout")
    given = (
        variables("kafka", "", **kafka, **login, tls_skip_verify="on", queue_dir="/events")
        | variables("amqp", "_1", **amqp)
        | variables("kafka", "_LAX", **kafka, **login, tls="on", tls_skip_verify="on")
        | variables("kafka", "_A+B", **kafka)
        | variables("kafka", "_IDLE", brokers=broker.address)
        | variables("amqp", "_BAD", **amqp | dict(url=f"ann:{PASSWORD}@mq"))
        | variables("nats", "_1", enable="on")
        | variables("redis", "_1", enable="off")
    )
    with InPlace("variables", MINIO_DEFAULT_BUCKETS="docs", **given) as server:
        store = server.ready()
        assert targets(server) == {
            "kafka-_": f"kafka://{broker.address}/t?sasl=scram-sha-512",
            "amqp-1": f"amqp://{broker.address}?exchange=e&exchange-type=fanout",
        }
        arns = json.loads(admin(store, "GET info")[1])["sqsARN"]
        assert arns == ["arn:minio:sqs::1:amqp", "arn:minio:sqs::_:kafka"], arns
        expected = ["…_LAX. kvfs always verifies", "…_A+B. The name", "…_BAD. The setting url", "target add nats-1 URL"]
        expected += ["percent-encoded. Correct the variables", "Kafka and AMQP. To use a bridge"]
        until(lambda: all(it in server.kvfs("status")[1] for it in expected))
        assert "REDIS" not in server.output() and "without MINIO_NOTIFY_KAFKA_ENABLE_IDLE=on" in server.output()
        assert [subscribe(store, it) for it in ("1:nats", "LAX:kafka", "_:kafka", "1:amqp")] == [400, 400, 200, 200]
        assert not broker.responses, "only an event may contact a broker"

        store.s3.put_object(Bucket="docs", Key="a")
        until(lambda: broker.has_login("ann"))
        assert PASSWORD not in server.output() + server.kvfs("status")[1]
        for bridge in "nats-1", "kafka-OLD", "kafka-NEW":
            assert server.kvfs("target", "add", bridge, f"{store.url}/minio/health/live")[0] == 0
        assert subscribe(store, "1:nats") == 200

    # A switch that is off removes its broker, but no variable touches a bridge.
    given |= variables("kafka", "", enable="off") | variables("kafka", "_OLD", enable="off")
    with InPlace("variables", **given | variables("kafka", "_NEW", **kafka)) as server:
        server.ready()
        schemes = {name: url.split(":")[0] for name, url in targets(server).items()}
        assert schemes == {"amqp-1": "amqp", "nats-1": "http", "kafka-OLD": "http", "kafka-NEW": "http"}, schemes
        until(lambda: "the target kafka-NEW stays as it was" in server.kvfs("status")[1])
        assert "nats-1 URL" not in server.kvfs("status")[1]


def from_admin_calls():
    broker = AmqpGreeter()
    with InPlace("calls", MINIO_DEFAULT_BUCKETS="docs") as server:
        store = server.ready()
        assert change(store, get(store, "notify_kafka")) == 200 and not targets(server)
        kafka = f"notify_kafka:a brokers={broker.address} topic=t sasl=on sasl_username=bob sasl_password={PASSWORD}"
        amqp = f"notify_amqp:a url=amqp://bob:{PASSWORD}@{broker.address} routing_key=k"
        assert change(store, f"{amqp}\n{kafka} tls=on tls_skip_verify=on") == 501 and not targets(server)
        assert change(store, f"{amqp}\n{kafka}") == 200
        before = targets(server)
        for key in "notify_kafka", "notify_amqp:a":
            line = get(store, key)
            assert "bob" in line and PASSWORD not in line, line
            assert change(store, line) == 200
        assert targets(server) == before and "enable=off" in get(store, "notify_webhook")

        assert change(store, "notify_amqp:a exchange=e") == 200
        assert change(store, "notify_amqp:a routing_key", "DELETE del-config-kv") == 200
        resets = [change(store, "notify_kafka:a", "DELETE del-config-kv") for _ in range(2)]
        assert resets == [200, 400] and targets(server) == {"amqp-a": f"amqp://{broker.address}?exchange=e"}

        assert subscribe(store, "a:amqp") == 200 and not broker.responses
        store.s3.put_object(Bucket="docs", Key="a")
        until(lambda: broker.has_login("bob"))
        assert PASSWORD not in server.output()


def from_drives():
    broker, root = AmqpGreeter(), Path("drives")
    stored = {
        "notify_kafka": {
            "1": dict(brokers=broker.address, topic="t", tls="off"),
            "lax": dict(brokers=broker.address, topic="t", tls="on", tls_skip_verify="on"),
        },
        "notify_amqp": {
            "_": dict(enable="off", url=""),
            "1": dict(url=f"amqp://eve:{PASSWORD}@{broker.address}", exchange="e", mandatory="off"),
        },
        "notify_nsq": {"1": dict(nsqd_address=broker.address)},
    }
    config = {
        subsystem: {name: [dict(key=key, value=value) for key, value in it.items()] for name, it in entries.items()}
        for subsystem, entries in stored.items()
    }
    rules = "".join(
        f"<QueueConfiguration><Id></Id><Event>s3:{event}:*</Event><Queue>arn:minio:sqs::{name}</Queue></QueueConfiguration>"
        for name, event in {"1:amqp": "ObjectCreated", "1:nsq": "ObjectCreated", "1:kafka": "ObjectRemoved"}.items()
    )
    settings = {"NotificationConfigXML": f"<NotificationConfiguration>{rules}</NotificationConfiguration>".encode()}
    write(root / "docs/old", b"copied without an event")
    write(root / ".minio.sys/buckets/docs/.metadata.bin", b"\1\0\1\0" + msgpack.packb(settings))
    write(root / ".minio.sys/config/config.json", json.dumps(config).encode())
    (root / ".minio.sys/format.json").write_text('{"format": "xl-single", "id": "0a", "xl": {"sets": [["0b"]]}}')

    with InPlace(root, flags=["--check"]) as check:
        assert check.process.wait() == 0
        assert all(it in check.output() for it in ("notify_kafka:lax", "notify_nsq:1", "need a bridge"))
        assert "notify_amqp" not in check.output()
    with InPlace(root) as server:
        s3 = server.ready().s3
        assert targets(server) == {
            "amqp-1": f"amqp://{broker.address}?exchange=e&mandatory=off",
            "kafka-1": f"kafka://{broker.address}/t",
        }
        kept = [it["QueueArn"] for it in s3.get_bucket_notification_configuration(Bucket="docs")["QueueConfigurations"]]
        assert kept == ["arn:minio:sqs::1:amqp", "arn:minio:sqs::1:kafka"], kept
        expected = ["notify_kafka:lax: kvfs always verifies", "target add nsq-1", "to arn:minio:sqs::1:nsq"]
        until(lambda: all(it in server.kvfs("status")[1] for it in expected))
        assert not broker.responses
        s3.put_object(Bucket="docs", Key="new")
        until(lambda: broker.has_login("eve"))
        assert PASSWORD not in server.output()


from_variables()
from_admin_calls()
from_drives()
