"""Starts a Kafka of three brokers on loopback, with relays that can hide versions and cut off the controller."""

import contextlib
import os
import socket
import struct
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic
from real_brokers import PARTITIONS, PASSWORD, USER, Broker, Kafka, port_of
from stores import free_address, until

PRODUCE, METADATA, API_VERSIONS, SASL_AUTHENTICATE, ALTER_CLIENT_QUOTAS = 0, 3, 18, 36, 49


def connect(address):
    return socket.create_connection(("127.0.0.1", port_of(address)))


def frames(connection):
    """Yields the requests or responses of a connection, without their lengths."""
    with connection.makefile("rb") as stream:
        while len(length := stream.read(4)) == 4:
            yield stream.read(int.from_bytes(length))


def send(connection, frame):
    connection.sendall(len(frame).to_bytes(4) + frame)


def string(text):
    return len(text).to_bytes(2) + text.encode()


class Relay:
    """Forwards Kafka's protocol to one listener.

    `highest` limits the versions of some requests. Like a broker that has no later ones, the relay leaves them out of
    its response to ApiVersions, and closes a connection that uses them. It also closes those of the `banned` clients.
    """

    def __init__(self):
        self.address, self.behind = free_address(), free_address()
        self.highest, self.banned = {}, set()
        self.listener = socket.create_server(("127.0.0.1", port_of(self.address)))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client):
        with contextlib.suppress(OSError), client, connect(self.behind) as broker:
            responses = frames(broker)
            for request in frames(client):
                key, version, _, length = struct.unpack_from(">hhih", request)
                if version > self.highest.get(key, version) or request[10 : 10 + length].decode() in self.banned:
                    return
                send(broker, request)
                if not (response := next(responses, None)):
                    return
                send(client, self.offer(response) if (key, version) == (API_VERSIONS, 0) else response)

    def offer(self, response):
        apis = struct.iter_unpack(">hhh", response[10:])
        limited = (struct.pack(">hhh", key, low, min(high, self.highest.get(key, high))) for key, low, high in apis)
        return response[:10] + b"".join(limited)


class Node(Broker):
    """A broker with an open listener, and with one that is behind a relay and expects a login."""

    def __init__(self, number, jars, controller):
        self.kind, self.address, self.relay = f"kafka{number}", free_address(), Relay()
        self.java = ["java", "-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]
        self.java += ["-cp", f"{jars}/*"]
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        settings = {
            "process.roles": "broker",
            "node.id": number,
            "log.dirs": os.path.abspath(f"{self.kind}-data"),
            "controller.quorum.voters": f"1@{controller.address}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.address},RELAYED://{self.relay.behind}",
            "advertised.listeners": f"PLAINTEXT://{self.address},RELAYED://{self.relay.address}",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,RELAYED:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.relayed.plain.sasl.jaas.config": f'{module} required user_{USER}="{PASSWORD}";',
            "auto.create.topics.enable": "false",
            "auto.leader.rebalance.enable": "false",
            "offsets.topic.num.partitions": 1,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
        }
        if number == 1:
            settings["process.roles"] += ",controller"
            settings["listeners"] += f",CONTROLLER://{controller.behind}"
            settings["advertised.listeners"] += f",CONTROLLER://{controller.address}"
        Path(f"{self.kind}.properties").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))

    def start(self):
        formatting = f"kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg -c {self.kind}.properties".split()
        formatted = subprocess.run([*self.java, *formatting], capture_output=True, text=True, check=False)
        assert formatted.returncode == 0, formatted
        self.launch([*self.java, "kafka.Kafka", f"{self.kind}.properties"], "Kafka Server started")


class Cluster(Kafka):
    """The brokers 1, 2 and 3. The first one is also the controller, and the test's own clients rely on it."""

    def __init__(self, jars):
        self.controller = Relay()
        self.nodes = {number: Node(number, jars, self.controller) for number in (1, 2, 3)}
        self.address = self.nodes[1].address
        self.client = {"bootstrap.servers": self.address, "log_level": 0}

    def start(self):
        with ThreadPoolExecutor() as pool:
            list(pool.map(Node.start, self.nodes.values()))
        until(lambda: len(self.describe().brokers) == len(self.nodes))
        return self

    def describe(self):
        """Returns the metadata of the first broker. A client that has run for a while could ask another one."""
        return AdminClient(self.client).list_topics(timeout=60)

    def create(self, stream, leaders=(1, 2, 3)):
        """Creates a topic with a replica on each broker, whose partitions take turns among the `leaders`."""
        firsts = [leaders[nth % len(leaders)] for nth in range(PARTITIONS)]
        replicas = [[first, *(self.nodes.keys() - {first})] for first in firsts]
        admin = AdminClient(self.client)
        admin.create_topics([NewTopic(stream, PARTITIONS, replica_assignment=replicas)])[stream].result()
        until(lambda: self.leaders(stream) == set(leaders))

    def leaders(self, stream):
        topic = self.describe().topics.get(stream)
        return topic and {partition.leader for partition in topic.partitions.values()}

    def read(self, stream):
        with contextlib.closing(self.consumer()) as self.counter:
            return super().read(stream)

    def cut_from_controller(self, number):
        """The broker keeps running, and keeps serving its clients."""
        self.controller.banned |= {str(number), f"raft-client-{number}"}

    def reconnect_to_controller(self):
        self.controller.banned = set()

    def set_quota(self, client_id, bytes_per_second):
        """Sets the quota of a producer, or removes it. Debian's client for Python does not have this request."""
        header = struct.pack(">hhi", ALTER_CLIENT_QUOTAS, 0, 1) + string("tests")
        one = (1).to_bytes(4)
        entity = one + string("client-id") + string(client_id)
        change = one + string("producer_byte_rate") + struct.pack(">d?", bytes_per_second or 0, not bytes_per_second)
        with connect(self.address) as broker:
            send(broker, header + one + entity + change + b"\0")
            response = next(frames(broker))
        assert struct.unpack_from(">iiih", response)[2:] == (1, 0), response
