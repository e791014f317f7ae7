"""The manual's restore and rollback work in both images. With `long`, also for their clusters.

The commands run inside the containers of running servers.
"""

import contextlib
import http.client
import json
import os
import secrets
import subprocess
import sys
from pathlib import Path

from image import Image, isolate, until, volume

isolate()
IS_LONG = "long" in sys.argv
COMMON = dict(
    KVFS_CLUSTER_SECRET=secrets.token_hex(32),
    KVFS_ROOT_USER="app",
    KVFS_ROOT_PASSWORD="a long password",
    KVFS_ALLOW_SHARED_DISK="true",
)
PLAIN, MINIO = Image(shares_network=True), Image(stage="minio", shares_network=True)


class Service:
    """A service of a Compose file: an image, the disks on its command line, its volumes and its variables."""

    def __init__(self, image, disks, mounts, **variables):
        self.image, self.disks, self.mounts, self.variables = image, disks, mounts, COMMON | variables
        self.volumes = {}

    def new_volumes(self, target):
        self.volumes = {path: self.image.data_volume() if path == "/data" else volume() for path in self.mounts} | {
            "/backup": target
        }

    def up(self, **variables):
        return self.image.run(f"server {self.disks}", self.volumes, **self.variables | variables)


@contextlib.contextmanager
def running(services, **variables):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(service.up(**variables)) for service in services]


def back_up(services):
    """Returns a target with one restore point, which has the object demo/a, a user and a quota."""
    target = volume()
    for service in services:
        service.new_volumes(target)
    with running(services) as servers:
        first, *_ = [server.ready() for server in servers]
        first.kvfs("put - demo/a", "hello")
        first.kvfs("user add annika --read demo")
        first.kvfs("bucket quota demo --objects 777")
        Path("offsite.key").write_text(first.kvfs("backup add offsite"))
        subprocess.run(
            [
                os.environ["KVFS"],
                "backup",
                "run",
                target,
                "--from",
                "http://127.0.0.1:9000",
                "--key",
                "offsite.key",
                "--once",
            ],
            check=True,
            capture_output=True,
        )
        assert "no restore was waiting" in first.kvfs("backup fill /backup")
    return target


def check_contents(services, servers):
    for service, server in zip(services, servers, strict=True):
        assert server.ready().kvfs("get demo/a -") == "hello"
        assert "annika" in server.kvfs("user list")
        assert "777" in server.kvfs("bucket quota demo")
        assert server.users() == ({10001} if service.image is PLAIN else {0})


def restore(services, servers, flags=""):
    """Runs the two commands of a restore, as `docker exec` does."""
    assert "the store is now at the restore point" in servers[0].kvfs(f"cluster recover --from /backup {flags}")
    assert json.loads(servers[-1].kvfs("cluster resume --output json"))["hold_released"]
    check_contents(services, servers)


def check_rollback_and_restore(*services):
    target = back_up(services)
    with running(services) as servers:
        first, *_ = [server.ready() for server in servers]
        for line in ["rm demo/a", "user remove annika", "bucket quota demo --objects 888"]:
            first.kvfs(line)
        restore(services, servers, "--rollback")

    for service in services:
        service.new_volumes(target)
    with running(services, KVFS_AWAIT_RESTORE="true") as servers:
        for server in servers:
            until(lambda server=server: server.process.poll() is not None or "a restore" in server.exec("ready").stderr)
        # A liveness probe must not kill a server that waits.
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", 9000)) as connection:
            connection.request("GET", "/minio/health/live")
            assert connection.getresponse().status == 200
        restore(services, servers)
    print(f"rolled back and restored: {len(services)} x {services[0].image.entrypoint[0]}", flush=True)


DRIVES = ["/data1", "/data2"]
check_rollback_and_restore(Service(PLAIN, "", ["/data"]))
check_rollback_and_restore(Service(MINIO, "/data{1...2}", DRIVES))
if IS_LONG:
    check_rollback_and_restore(Service(MINIO, "", ["/data"]))
    check_rollback_and_restore(Service(PLAIN, "/data1 /data2", DRIVES))
    check_rollback_and_restore(Service(PLAIN, "/data1 /data2", ["/data", *DRIVES], KVFS_DATA_DIR="/data"))
    join = ",".join(f"127.0.0.1:90{nth}2" for nth in range(3))
    check_rollback_and_restore(
        *(
            Service(
                PLAIN,
                "",
                ["/data"],
                KVFS_NAME=f"s{nth}",
                KVFS_ADDR=f":90{nth}0",
                KVFS_CLUSTER_ADDR=f":90{nth}2",
                KVFS_JOIN=join,
            )
            for nth in range(3)
        )
    )
    urls = " ".join(f"http://127.0.0.1:90{nth}0/data{{1...2}}" for nth in range(4))
    check_rollback_and_restore(*(Service(MINIO, urls, DRIVES, MINIO_ADDRESS=f":90{nth}0") for nth in range(4)))
