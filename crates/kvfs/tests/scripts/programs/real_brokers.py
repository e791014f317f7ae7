"""Starts Apache Kafka or RabbitMQ on loopback, and reads their messages without the code of kvfs.

The arguments of a script that uses this module are `kafka DIRECTORY`, with Kafka's jars, or
`amqp PREFIX`, with an installation of RabbitMQ from conda-forge.
"""

import contextlib
import json
import os
import socket
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import confluent_kafka
import pika
from confluent_kafka.admin import AdminClient, NewTopic
from stores import free_address, start_server

USER, PASSWORD = "writer", "s3cret-p@ss/word+1"
PARTITIONS = 7


@dataclass
class Message:
    """A message as a consumer gets it. `envelope` has everything that the sender chose besides the body."""

    envelope: dict
    body: bytes

    def record(self):
        (record,) = json.loads(self.body)["Records"]
        return record


def make_ca(name):
    """Writes `NAME.pem`, and a certificate for 127.0.0.1 that this CA has signed. Returns the path of the CA."""
    request = "openssl req -x509 -newkey rsa:2048 -nodes"
    own = f"{request} -subj /CN={name} -keyout {name}.key -out {name}.pem"
    signed = f"{request} -subj /CN=broker -keyout {name}-broker.key -out {name}-broker.pem -CA {name}.pem"
    signed += f" -CAkey {name}.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    for command in own, signed:
        subprocess.run(command.split(), check=True, capture_output=True)
    return os.path.abspath(f"{name}.pem")


def port_of(address):
    return int(address.rsplit(":", 1)[1])


class Broker:
    """The process of a broker. A *stream* is a topic of Kafka, or an exchange with a queue of the same name."""

    def launch(self, command, ready, **options):
        """Starts the process, and waits until its log has the text `ready` once more."""
        log = Path(f"{self.kind}.log")
        log.touch()
        starts = log.read_text().count(ready)
        self.process = start_server(command, log=log, stdin=subprocess.DEVNULL, **options)
        while log.read_text().count(ready) == starts:
            assert self.process.poll() is None, log.read_text()[-3000:]
            time.sleep(0.1)
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()


class Kafka(Broker):
    """One node, with a listener for each combination of TLS and login. It creates no topic by itself."""

    kind = "kafka"

    def __init__(self, jars):
        self.ca = make_ca("ca")
        self.address, self.tls, self.login, self.tls_login, controller = (free_address() for _ in range(5))
        self.java = ["java", "-Xmx768m", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", f"{jars}/*"]
        Path("keystore.pem").write_text(Path("ca-broker.key").read_text() + Path("ca-broker.pem").read_text())
        listeners = f"PLAINTEXT://{self.address},SSL://{self.tls},SASL_PLAINTEXT://{self.login}"
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "log.dirs": os.path.abspath("kafka-data"),
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"{listeners},SASL_SSL://{self.tls_login},CONTROLLER://{controller}",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,"
            + ",".join(f"{name}:{name}" for name in ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")),
            "auto.create.topics.enable": "false",
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": os.path.abspath("keystore.pem"),
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        }
        plain = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'
        scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        for listener in "sasl_plaintext", "sasl_ssl":
            for mechanism, module in ("plain", plain), ("scram-sha-256", scram), ("scram-sha-512", scram):
                settings[f"listener.name.{listener}.{mechanism}.sasl.jaas.config"] = module
        Path("kafka.properties").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))

        formatting = "kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg -c kafka.properties".split()
        users = [f"--add-scram=SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]" for bits in (256, 512)]
        formatted = subprocess.run([*self.java, *formatting, *users], capture_output=True, text=True, check=False)
        assert formatted.returncode == 0, formatted

    def start(self):
        self.launch([*self.java, "kafka.Kafka", "kafka.properties"], "Kafka Server started")
        # A new client does not wait for the backoff of one that has lost its connection.
        self.client = {"bootstrap.servers": self.address, "log_level": 0}
        self.counter = self.consumer()
        return self

    def consumer(self):
        return confluent_kafka.Consumer(self.client | {"group.id": "tests", "enable.auto.commit": False})

    def url(self, stream):
        return f"kafka://{self.address}/{stream}"

    def minio_variables(self, stream):
        return dict(ENABLE="on", BROKERS=self.address, TOPIC=stream)

    def create(self, stream):
        admin = AdminClient(self.client)
        admin.create_topics([NewTopic(stream, PARTITIONS, 1)])[stream].result()

    def topics(self):
        """Returns the number of partitions of each topic."""
        topics = self.counter.list_topics(timeout=60).topics
        return {name: len(topic.partitions) for name, topic in topics.items() if not name.startswith("__")}

    def count(self, stream):
        partitions = [confluent_kafka.TopicPartition(stream, nth) for nth in range(PARTITIONS)]
        deadline = time.monotonic() + 120
        while True:
            try:
                return sum(self.counter.get_watermark_offsets(partition, timeout=30)[1] for partition in partitions)
            except confluent_kafka.KafkaException:
                # After a start, and in a new topic, a partition briefly has no leader.
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    def read(self, stream):
        """Returns all messages. Those of one partition are in order."""
        count, messages = self.count(stream), []
        with contextlib.closing(self.consumer()) as consumer:
            consumer.assign([confluent_kafka.TopicPartition(stream, nth, 0) for nth in range(PARTITIONS)])
            while len(messages) < count:
                got = consumer.poll(120)
                assert got is not None and not got.error(), (len(messages), count, got and got.error())
                envelope = dict(key=got.key(), partition=got.partition(), headers=got.headers())
                messages.append(Message(envelope, got.value()))
        return messages


class RabbitMq(Broker):
    """One node with its own port mapper, which Erlang would otherwise leave running on all interfaces."""

    kind = "amqp"

    def __init__(self, prefix):
        self.ca = make_ca("ca")
        self.address, self.tls = free_address(), free_address()
        self.programs = Path(prefix, "lib/rabbitmq/sbin")
        home = Path("rabbitmq").absolute()
        home.mkdir()
        settings = {
            "listeners.tcp.1": self.address,
            "listeners.ssl.1": self.tls,
            "ssl_options.cacertfile": self.ca,
            "ssl_options.certfile": os.path.abspath("ca-broker.pem"),
            "ssl_options.keyfile": os.path.abspath("ca-broker.key"),
            "ssl_options.verify": "verify_none",
            "ssl_options.fail_if_no_peer_cert": "false",
            "default_user": USER,
            "default_pass": PASSWORD,
        }
        (home / "rabbitmq.conf").write_text("".join(f"{name} = {value}\n" for name, value in settings.items()))
        (home / "plugins").write_text("[].\n")
        # Without busy waiting, Erlang leaves the cores to the store.
        erlang = "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1} +sbwt none +sbwtdcpu none +sbwtdio none"
        self.variables = dict(
            PATH=f"{prefix}/bin:{os.environ['PATH']}",
            HOME=str(home),
            LANG="C.UTF-8",
            ERL_EPMD_ADDRESS="127.0.0.1",
            ERL_EPMD_PORT=str(port_of(free_address())),
            RABBITMQ_DIST_PORT=str(port_of(free_address())),
            RABBITMQ_NODENAME="tests@localhost",
            RABBITMQ_CONFIG_FILE=str(home / "rabbitmq.conf"),
            RABBITMQ_ENABLED_PLUGINS_FILE=str(home / "plugins"),
            RABBITMQ_MNESIA_BASE=str(home / "data"),
            RABBITMQ_LOG_BASE=str(home),
            RABBITMQ_LOGS="-",
            # With this variable, the launcher replaces itself with Erlang, so that signals reach the broker.
            RABBITMQ_ALLOW_INPUT="true",
            RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=f"-noinput {erlang}",
            RABBITMQ_CTL_ERL_ARGS=erlang,
        )
        mapper = start_server([f"{prefix}/bin/epmd"], env=self.variables)
        while True:
            assert mapper.poll() is None, "epmd has ended"
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.variables["ERL_EPMD_PORT"])):
                break
            time.sleep(0.05)

    def start(self):
        self.launch([self.programs / "rabbitmq-server"], "Server startup complete", env=self.variables)
        login = pika.PlainCredentials(USER, PASSWORD)
        parameters = pika.ConnectionParameters("127.0.0.1", port_of(self.address), credentials=login, heartbeat=0)
        self.channel = pika.BlockingConnection(parameters).channel()
        return self

    def control(self, *arguments):
        return subprocess.check_output([self.programs / "rabbitmqctl", "-q", *arguments], env=self.variables, text=True)

    def listed(self, what, *columns):
        return json.loads(self.control(f"list_{what}", *columns, "--formatter", "json"))

    def url(self, stream):
        return f"amqp://{self.address}?exchange={stream}&routing-key=new"

    def minio_variables(self, stream):
        password = "".join(f"%{byte:02X}" for byte in PASSWORD.encode())
        return dict(
            ENABLE="on",
            URL=f"amqp://{USER}:{password}@{self.address}",
            EXCHANGE=stream,
            EXCHANGE_TYPE="direct",
            ROUTING_KEY="new",
            DURABLE="on",
            DELIVERY_MODE="2",
            # Both names are in use for this setting.
            PUBLISHER_CONFIRMS="on",
            PUBLISHING_CONFIRMS="on",
        )

    def create(self, stream):
        self.channel.exchange_declare(stream, "direct", durable=True)
        self.bind(stream)

    def bind(self, stream):
        self.channel.queue_declare(stream, durable=True)
        self.channel.queue_bind(stream, stream, "new")

    def count(self, stream):
        return self.channel.queue_declare(stream, passive=True).method.message_count

    def read(self, stream):
        """Takes all messages out of the queue, and returns them in order."""
        count, messages = self.count(stream), []
        with self.channel.connection.channel() as channel:
            deliveries = channel.consume(stream, auto_ack=True, inactivity_timeout=120)
            while len(messages) < count:
                method, properties, body = next(deliveries)
                assert method, (len(messages), count)
                chosen = {name: value for name, value in vars(properties).items() if value is not None}
                messages.append(Message(chosen | dict(routing_key=method.routing_key), body))
        return messages


def start():
    """Starts the broker that the arguments of the script name."""
    kind, place = sys.argv[1:3]
    return {"kafka": Kafka, "amqp": RabbitMq}[kind](os.path.abspath(place)).start()
