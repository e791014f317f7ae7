"""Uses a real broker with TLS and logins, and checks that `kvfs status` explains each refusal.

Each case has a target, a bucket and a stream of the same name. An event that was refused must arrive after the repair.
"""

import subprocess
from pathlib import Path

import real_brokers
from machines import ROOT, Machine
from real_brokers import PASSWORD, USER
from stores import KVFS

WRONG_PASSWORD = "an0ther-s3cret"

broker = real_brokers.start()
other_ca = real_brokers.make_ca("other")
server = Machine("server", **ROOT).start().ready()
s3 = server.store().s3
printed = []


def run(*arguments):
    """Returns what a command prints for people, and keeps it for the search for passwords."""
    done = subprocess.run([KVFS, *arguments], cwd="server", capture_output=True, text=True, check=False)
    printed.append(done.stdout + done.stderr)
    return done.returncode, printed[-1]


def set_target(name, url, password=None, ca=None):
    Path("server/login").write_text(f"{USER}:{password}\n")
    options = (["--token-file", "login"] if password else []) + (["--ca", ca] if ca else [])
    code, output = run("target", "add", name, url.replace("STREAM", name), *options)
    assert code == 0, output
    return output


def send(name, *target):
    """Creates a target and a bucket with one event for it. Returns the output of `kvfs target add`."""
    output = set_target(name, *target)
    s3.create_bucket(Bucket=name)
    server.kvfs("bucket", "notify", name, "--target", name, "--events", "put")
    s3.put_object(Bucket=name, Key="first")
    return output


def expect(name, condition):
    def holds(status):
        return any(reader["name"] == name and condition(reader) for reader in status["readers"])

    server.until(name, holds, "status")


def expect_refusal(name, reason):
    expect(name, lambda reader: reader["waiting"] > 0 and reason in str(reader.get("problem")))
    assert reason in run("status", "--verbose")[1], printed[-1]


def expect_arrival(name, keys=("first",)):
    expect(name, lambda reader: reader["waiting"] == 0 and not reader.get("problem"))
    arrived = [message.record()["s3"]["object"]["key"] for message in broker.read(name)]
    assert sorted(arrived) == sorted(keys), (name, arrived)


def check_connections(accepted, refused):
    """`accepted` has the arguments of targets. `refused` has a reason, followed by such arguments."""
    for name in accepted | refused:
        broker.create(name)
    for name, target in accepted.items():
        assert "warning" not in send(name, *target), printed[-1]
    for name, (reason, *target) in refused.items():
        assert reason in send(name, *target), (name, printed[-1])
    for name in accepted:
        expect_arrival(name)
    for name, (reason, *_) in refused.items():
        expect_refusal(name, reason)
        assert broker.count(name) == 0, name
    # The repair has a login, because `kvfs target add` refuses to drop a token.
    for name in refused:
        set_target(name, *accepted["tls-login"])
    for name in refused:
        expect_arrival(name)
    print(f"accepted: {', '.join(accepted)}; refused with the reason, and repaired: {', '.join(refused)}")


def check_kafka():
    tls, login = f"kafka+tls://{broker.tls}/STREAM", f"kafka://{broker.login}/STREAM"
    accepted = {
        "tls": (tls, None, broker.ca),
        "tls-login": (f"kafka+tls://{broker.tls_login}/STREAM?sasl=scram-sha-512", PASSWORD, broker.ca),
        "token-alone": (login, PASSWORD),
        "first-is-down": (f"kafka://{real_brokers.free_address()},{broker.address}/STREAM",),
    }
    refused = {
        "wrong-ca": ("no trusted CA", tls, None, other_ca),
        "no-ca": ("no trusted CA", tls),
        "wrong-host": ("certificate", tls.replace("127.0.0.1", "localhost"), None, broker.ca),
        "tls-to-plain": ("the connection to", f"kafka+tls://{broker.address}/STREAM", None, broker.ca),
        "plain-to-tls": ("TLS", f"kafka://{broker.tls}/STREAM"),
        "no-login": ("a login", login),
        "needless-login": ("expects no login", broker.url("STREAM"), PASSWORD),
    }
    for mechanism in "plain", "scram-sha-256", "scram-sha-512":
        accepted[mechanism] = (f"{login}?sasl={mechanism}", PASSWORD)
        refused[f"wrong-{mechanism}"] = ("refuses the login", f"{login}?sasl={mechanism}", WRONG_PASSWORD)
    check_connections(accepted, refused)

    send("missing", broker.url("missing"))
    expect_refusal("missing", "the topic does not exist")
    assert broker.topics() == dict.fromkeys(accepted | refused, real_brokers.PARTITIONS)
    broker.create("missing")
    expect_arrival("missing")
    print("an event waits for a missing topic, and no topic has changed")


def check_rabbitmq():
    plain, tls = broker.url("STREAM"), broker.url("STREAM").replace(f"amqp://{broker.address}", f"amqps://{broker.tls}")
    accepted = {"login": (plain, PASSWORD), "tls-login": (tls, PASSWORD, broker.ca)}
    refused = {
        "wrong-ca": ("no trusted CA", tls, PASSWORD, other_ca),
        "no-ca": ("no trusted CA", tls, PASSWORD),
        "wrong-host": ("certificate", tls.replace("127.0.0.1", "localhost"), PASSWORD, broker.ca),
        "tls-to-plain": ("the connection to", plain.replace("amqp:", "amqps:"), PASSWORD, broker.ca),
        "plain-to-tls": ("TLS", tls.replace("amqps:", "amqp:"), PASSWORD),
        "wrong-password": ("refuses the login", plain, WRONG_PASSWORD),
        "no-login": ("refuses the login", plain),
        "wrong-vhost": ("vhost other not found", plain.replace("?", "/other?"), PASSWORD),
    }
    check_connections(accepted, refused)

    # The URL describes a topic exchange. kvfs creates the missing one, and leaves the other as it is.
    broker.channel.exchange_declare("existing", "fanout", durable=False)
    for name in "missing", "existing":
        send(name, f"{plain}&exchange-type=topic&durable=on", PASSWORD)
        expect_refusal(name, "reaches no queue")
    exchanges = {
        it["name"]: (it["type"], it["durable"]) for it in broker.listed("exchanges", "name", "type", "durable")
    }
    assert (exchanges["missing"], exchanges["existing"]) == (("topic", True), ("fanout", False)), exchanges
    assert {it["name"] for it in broker.listed("queues", "name")} == {*accepted, *refused}
    for name in "missing", "existing":
        broker.bind(name)
        expect_arrival(name)
    send("optional", f"{plain}&mandatory=off", PASSWORD)
    expect("optional", lambda reader: reader["waiting"] == 0)
    print("an event waits for a binding; kvfs creates a missing exchange, but no queue, and changes no exchange")

    # RabbitMQ raises the alarm as soon as it uses more memory than this limit.
    broker.control("set_vm_memory_high_watermark", "absolute", "1MB")
    broker.control("eval", "(fun Wait() -> rabbit_alarm:get_alarms() == [] andalso Wait() end)().")
    keys = [str(nth) for nth in range(40)]
    for key in keys:
        s3.put_object(Bucket="login", Key=key)
    expect_refusal("login", "low on memory")
    blocked = [it for it in broker.listed("connections", "state") if it["state"] == "blocked"]
    assert len(blocked) == 1, blocked
    broker.control("set_vm_memory_high_watermark", "0.6")
    expect_arrival("login", keys)
    print("during a memory alarm, puts succeed and one connection waits; afterwards, each event arrives once")


{"kafka": check_kafka, "amqp": check_rabbitmq}[broker.kind]()

for command in "target list", "target list --output json", "events", "status --output json", "doctor":
    run(*command.split())
server.stop()
files = [path.read_bytes() for path in Path("server").rglob("*") if path.is_file() and path.name != "login"]
for text in [*(text.encode() for text in printed), server.log().encode(), *files]:
    assert PASSWORD.encode() not in text and WRONG_PASSWORD.encode() not in text, text[:3000]
print(f"no password is in {len(printed)} outputs, in the log, or in {len(files)} files of the store")
