"""Four servers form a cluster from one command line of MinIO, or from the settings of Bitnami.

With the argument `pair`, two servers form a cluster instead, and lose the drive of their only voter.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from machines import Place, isolate, shell
from minio_tools import send
from stores import KVFS, Store, start_server, until

isolate()
IS_PAIR = sys.argv[1] == "pair"
HAS_URLS = sys.argv[1] != "bitnami"
SERVERS, DRIVES = (2, 4) if IS_PAIR else (4, 2)
KEY = ("root", "the root password") if HAS_URLS else ("minioadmin", "minioadmin")
OBJECTS = {}
Path("minio").symlink_to(KVFS)
Path("hosts").touch()
Path("nsswitch.conf").write_text("hosts: files\n")
shell("mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf && mkdir /run/volumes")


class Server:
    """A container, which gets a new address at each start."""

    def __init__(self, name):
        self.name, self.log = name, Path(f"{name}.log")

    def start(self, **variables):
        self.place = Place()
        self.store = Store(f"http://{self.place.s3}", *KEY)
        self.log.write_text("")
        settings = dict(PATH=os.environ["PATH"], HOME=os.getcwd(), KVFS_RESERVE_BYTES="0")
        settings |= dict(MINIO_ROOT_USER=KEY[0], MINIO_ROOT_PASSWORD=KEY[1])
        if HAS_URLS:
            host, words = self.name, f"'http://minio{{1...{SERVERS}}}/run/volumes/data{{1...{DRIVES}}}'"
        else:
            host, words = "0123abcd", ""
            settings |= dict(
                MINIO_DISTRIBUTED_MODE_ENABLED="yes",
                MINIO_DISTRIBUTED_NODES="minio1,minio2;minio{3...4}",
                MINIO_DATA_DIR="/run/volumes/data1",
            )
        line = f"mkdir -p {self.name} && mount --rbind {self.name} /run/volumes && echo {host} > /proc/sys/kernel/hostname && exec ./minio server {words}"
        self.process = start_server(
            [*self.place.prefix, "unshare", "--mount", "--uts", "sh", "-c", line],
            log=self.log,
            env=settings | variables,
        )
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()

    def passes(self, check):
        assert self.process.poll() is None, self.log.read_text()
        with contextlib.suppress(OSError):
            return send(f"{self.store.url}/minio/health/{check}")[0] == 200
        return False

    def says(self, text):
        until(lambda: text in self.log.read_text())

    def kvfs(self, *words):
        client = f"{self.name}/data1/.kvfs/client.toml"
        return json.loads(
            subprocess.check_output([*self.place.prefix, KVFS, "--client", client, "--output", "json", *words])
        )


def publish(servers):
    """Names resolve only after the health checks have passed, as in Swarm."""
    until(lambda: all(server.passes("live") and server.passes("ready") for server in servers))
    write_hosts(servers)


def write_hosts(servers: list[Server]) -> None:
    Path("hosts").write_text("".join(f"{server.place.s3.split(':')[0]} {server.name}\n" for server in servers))


def write_and_read(servers):
    until(lambda: all(server.passes("cluster") for server in servers))
    if not OBJECTS:
        servers[0].store.s3.create_bucket(Bucket="docs")
    for server, size in zip(servers, [2 << 20, 10, 10, 10], strict=False):
        key = str(len(OBJECTS))
        OBJECTS[key] = os.urandom(size)
        server.store.s3.put_object(Bucket="docs", Key=key, Body=OBJECTS[key])
    for server in servers:
        for key, body in OBJECTS.items():
            assert server.store.s3.get_object(Bucket="docs", Key=key)["Body"].read() == body


def lose_and_return_first_drive(server, servers):
    """Without its first drive, a server joins as a new member. It then has two data directories."""
    drive = Path(server.name, "data1")
    server.kill()
    drive.rename("unmounted")
    drive.mkdir()
    server.start()
    publish(servers)
    until(lambda: server.passes("cluster") and Path(server.name, "data2/.kvfs/meta/identity").exists())

    server.kill()
    shutil.rmtree(drive)
    Path("unmounted").rename(drive)
    server.start()
    publish(servers)
    write_and_read(servers)
    until(lambda: servers[1].kvfs("status")["data"]["state"] == "safe")
    assert len(servers[1].kvfs("status")["nodes"]) == 8


def mount(drive: str, device: str) -> None:
    """Mounts a device, which keeps its files while it is unmounted."""
    source = Path("devices", device)
    if not source.exists():
        shell(f"mkdir -p {source} {drive} && mount -t tmpfs -o size=4g,mode=755 none {source}")
    shell(f"mount --bind {source} {drive}")


def lose_only_voter(servers: list[Server]) -> None:
    """The voter's first drive is replaced, and later returns. Neither needs a command."""
    voter, learner = servers

    def restart_with(device: str) -> None:
        voter.kill()
        shell("umount minio1/data1")
        mount("minio1/data1", device)
        write_hosts([voter.start(), learner])

    def is_whole() -> bool:
        status = learner.kvfs("status")
        return status["data"]["state"] == "safe" and [node["health"] for node in status["nodes"]] == ["Up"] * 8

    for server in servers:
        for nth in range(1, DRIVES + 1):
            mount(f"{server.name}/data{nth}", f"{server.name}-{nth}")
    publish([server.start() for server in servers])
    write_and_read(servers)
    until(is_whole)
    until(lambda: learner.kvfs("status")["tails"]["state"] == "other-server")
    until(lambda: list(Path("minio1").glob("data[234]/kvfs.secret")))
    write_and_read(servers)

    restart_with("new")
    until(lambda: "recovered the metadata" in voter.log.read_text() or "does not recover" in voter.log.read_text())
    assert "does not recover" not in voter.log.read_text()
    write_and_read(servers)
    until(is_whole)

    until(Path("minio1/data2/.kvfs/meta/recovered-marker").exists)
    restart_with("minio1-1")
    write_and_read(servers)
    assert list(Path("minio1/data1/.kvfs").glob("meta.before-*/tables.redb"))
    until(is_whole)


def main(servers):
    *early, late = reversed(servers) if HAS_URLS else servers
    late.start(MINIO_ROOT_USER=KEY[0], MINIO_ROOT_PASSWORD="another password")
    publish([late, *(server.start() for server in early)])
    late.says("have different root keys")
    assert late.passes("ready")
    assert not early[0].passes("cluster") and not list(Path().glob("minio?/*/.kvfs/secrets/cluster*"))
    assert ("everybody knows" in early[0].log.read_text()) != HAS_URLS
    late.kill()
    publish([*early, late.start()])
    write_and_read(servers)
    status = servers[1].kvfs("status")
    assert [it["name"] for it in status["servers"]] == [it.name for it in servers] and len(status["nodes"]) == (
        8 if HAS_URLS else 4
    )
    assert servers[1].kvfs("cluster", "redundancy")["ec"] == ("4+4" if HAS_URLS else None)

    until(lambda: servers[1].kvfs("status")["data"]["state"] == "safe")
    servers[0].kill()
    write_and_read(servers[1:])
    for server in servers[1:]:
        server.kill()
    Path("hosts").write_text("")
    publish([server.start() for server in servers])
    write_and_read(servers)

    if HAS_URLS:
        lose_and_return_first_drive(late, servers)

    # An emptied server joins again with the root key, unless everybody knows that key.
    late.kill()
    shutil.rmtree(late.name)
    publish([*early, late.start()])
    if not HAS_URLS:
        late.says("the root password of the cluster is the public default")
        assert late.passes("live") and not late.passes("ready")
        late.kill()
        publish([*early, late.start(KVFS_CLUSTER_SECRET=early[0].kvfs("cluster", "secret")["secret"])])
    until(lambda: late.passes("cluster/read"))
    assert late.store.s3.get_object(Bucket="docs", Key="0")["Body"].read() == OBJECTS["0"]

    # These volumes are directories of another file system, so they could be unmounted drives.
    late.says("is not refilled automatically")
    if HAS_URLS:
        late.kill()
        shutil.rmtree(f"{late.name}/data2")
        os.mkdir(f"{late.name}/data2")
        publish([*early, late.start()])
        late.says("the empty drive /run/volumes/data2 is not refilled automatically")
        until(lambda: late.passes("cluster/read"))
        assert not Path(f"{late.name}/data2/kvfs").exists()
    else:
        # A server that was added by hand can store the secret, and then do without the variable.
        Path(late.name, "data1/.kvfs/secrets/cluster").write_text(early[0].kvfs("cluster", "secret")["secret"])
        late.kill()
        publish([*early, late.start()])
        until(lambda: late.passes("cluster/read"))
    assert [bucket["Name"] for bucket in late.store.s3.list_buckets()["Buckets"]] == ["docs"]

    shell("mkdir -p used/data1/.minio.sys && echo {} > used/data1/.minio.sys/format.json")
    used = Server("used").start()
    assert used.process.wait() != 0 and "--free-source s3://" in used.log.read_text()


try:
    scenario = lose_only_voter if IS_PAIR else main
    scenario([Server(f"minio{nth}") for nth in range(1, SERVERS + 1)])
except Exception:
    shell("tail -n 8 *.log")
    raise
