"""A server whose buckets send their events to a real RabbitMQ."""

from pathlib import Path

from machines import ROOT, Machine
from real_brokers import PASSWORD, USER, Message


class Sender:
    """Each name stands for a bucket and its target."""

    def __init__(self):
        self.server = Machine("server", **ROOT).start().ready()
        self.s3 = self.server.store().s3

    def connect(self, name, url, user=USER):
        Path("server/login").write_text(f"{user}:{PASSWORD}\n")
        self.server.kvfs("target", "add", name, url, "--token-file", "login")
        self.s3.create_bucket(Bucket=name)
        self.server.kvfs("bucket", "notify", name, "--target", name, "--events", "put")

    def put(self, name, count, prefix=""):
        """Uploads objects, and returns their keys."""
        keys = [f"{prefix}{nth:03}" for nth in range(count)]
        for key in keys:
            self.s3.put_object(Bucket=name, Key=key)
        return keys

    def until_refused(self, name, reason):
        self.until(name, lambda reader: reader["waiting"] > 0 and reason in str(reader.get("problem")))

    def until_delivered(self, name):
        self.until(name, lambda reader: reader["waiting"] == 0)

    def until(self, name, condition):
        def holds(status):
            return any(reader["name"] == name and condition(reader) for reader in status["readers"])

        self.server.until(name, holds, "status")


def take_keys(broker, queue):
    """Empties a queue, and returns the keys of its events in order. It also works while events arrive."""
    keys = []
    while body := broker.channel.basic_get(queue, auto_ack=True)[2]:
        keys.append(Message({}, body).record()["s3"]["object"]["key"])
    return keys
