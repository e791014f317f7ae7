"""Machines that run `kvfs server`: on loopback, or each in a network namespace of its own."""

import json
import os
import shutil
import subprocess
import sys

import stores
from stores import KVFS, Store, until

IN_NAMESPACES = "namespaces" in sys.argv
ROOT = dict(KVFS_ROOT_USER="root", KVFS_ROOT_PASSWORD="8 bytes!")
FAST = dict(KVFS_REBALANCE_AFTER="1s", KVFS_RESERVE_BYTES="0", KVFS_ALLOW_SHARED_DISK="true")
started = []


def shell(line):
    subprocess.run(line, shell=True, check=True)


def isolate():
    """Starts this script again, in a network and with mounts that nothing else sees."""
    if IN_NAMESPACES and "inside" not in sys.argv:
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv, "inside"])
    if IN_NAMESPACES:
        shell(
            "mount -t tmpfs none /run && ip link set lo up && ip link add lan type bridge && ip addr add 10.0.0.254/24 dev lan && ip link set lan up"
        )


class Place:
    """The addresses of a machine."""

    count = 0

    def __init__(self):
        Place.count += 1
        nth, self.prefix = Place.count, []
        self.s3, self.cluster = stores.free_address(), stores.free_address()
        self.listen = dict(KVFS_ADDR=self.s3, KVFS_CLUSTER_ADDR=self.cluster)
        if IN_NAMESPACES:
            shell(
                f"ip netns add n{nth} && ip link add v{nth} type veth peer name eth0 netns n{nth} && ip link set v{nth} master lan up"
            )
            shell(
                f"ip -n n{nth} addr add 10.0.0.{nth}/24 dev eth0 && ip -n n{nth} link set eth0 up && ip -n n{nth} link set lo up"
            )
            self.s3, self.cluster, self.listen = f"10.0.0.{nth}:9000", f"10.0.0.{nth}:9002", {}
            self.prefix = ["nsenter", f"--net=/run/netns/n{nth}"]


class Machine:
    """A directory, disks, and the process that serves them."""

    def __init__(self, name, disks=0, **settings):
        self.name, self.settings, self.place, self.process = name, settings, Place(), None
        self.binary = KVFS
        self.disks = [os.path.abspath(f"{name}/disk{nth}") for nth in range(disks)]
        open(f"{name}.log", "a").close()
        for path in [name, *self.disks]:
            os.makedirs(path, exist_ok=True)

    def start(self):
        variables = {**os.environ, **FAST, **self.place.listen, "KVFS_NAME": self.name, **self.settings}
        self.process = stores.start_server(
            [*self.place.prefix, self.binary, "server", *self.disks],
            cwd=self.name,
            env=variables,
            log=f"{self.name}.log",
        )
        started.append(self.process)
        return self

    def ready(self):
        self.kvfs("ready", "--wait", "120s", "--endpoint", self.place.s3)
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        assert self.process.wait() == 0

    def destroy(self):
        self.kill()
        shutil.rmtree(self.name)
        for path in [self.name, *self.disks]:
            os.makedirs(path, exist_ok=True)

    def refusal(self):
        """Returns what a start that must fail prints."""
        assert self.start().process.wait(60) != 0
        return self.log()

    def log(self):
        with open(f"{self.name}.log") as log:
            return log.read()

    def kvfs(self, *arguments, code=0, **variables):
        done = subprocess.run(
            [*self.place.prefix, self.binary, *arguments, "--output", "json"],
            cwd=self.name,
            env=os.environ | variables,
            capture_output=True,
            text=True,
            timeout=240,
            check=False,
        )
        assert done.returncode == code, (
            f"{self.name}: kvfs {arguments}: {done.returncode} {done.stdout}{done.stderr[-2000:]}\n{self.log()[-3000:]}"
        )
        return json.loads(done.stdout) if done.stdout else done.stderr

    def store(self, key="root", secret="8 bytes!"):
        return Store(f"http://{self.place.s3}", key, secret)

    def until(self, what, condition, *command):
        """Waits until the output of a command meets a condition."""
        last = []

        def holds():
            try:
                last[:] = [self.kvfs(*command)]
            except AssertionError as error:
                last[:] = [error]
                return False
            return condition(last[0])

        try:
            until(holds)
        except TimeoutError:
            raise AssertionError(f"{what}: {last}\n{self.log()[-3000:]}") from None

    def until_safe(self):
        self.until("safe", lambda it: it["data"]["state"] == "safe", "status")

    def until_voters(self, names):
        def voters(servers):
            return "".join(
                it["name"] for it in servers if it["is_up"] and it["coordinator"] and it["coordinator"]["voter"]
            )

        self.until(f"{names} vote", lambda it: voters(it) == names, "cluster", "list")


def end_all():
    for process in started:
        process.kill()
