"""Starts the stores that an import reads, runs it, and compares buckets without the code of kvfs."""

import atexit
import collections
import contextlib
import hashlib
import json
import os
import re
import subprocess
import time

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

KVFS = os.environ["KVFS"]
PORTS = os.environ["PORTS"].split()
HEADERS = ["ETag", "ContentType", "ContentEncoding", "CacheControl", "ContentDisposition", "Metadata"]
LOCKS = ["ObjectLockMode", "ObjectLockRetainUntilDate"]


class Store:
    """The address of a store, and a key for it."""

    def __init__(self, url, key, secret, region="us-east-1", **settings):
        self.url, self.key, self.secret, self.region = url, key, secret, region
        config = Config(region_name=region, max_pool_connections=16, signature_version="s3v4", **settings)
        self.s3 = boto3.client(
            "s3", endpoint_url=url, aws_access_key_id=key, aws_secret_access_key=secret, config=config
        )
        # A get from the read cache could hide that the disks have lost an object.
        self.s3.meta.events.register(
            "before-send.s3.GetObject", lambda request, **_: request.headers.update({"Cache-Control": "no-cache"})
        )
        # boto3 returns versions and delete markers apart.
        self.s3.meta.events.register("after-call.s3.ListObjectVersions", keep_order)

    def variables(self):
        return {**os.environ, "AWS_ACCESS_KEY_ID": self.key, "AWS_SECRET_ACCESS_KEY": self.secret}

    def command(self, *arguments):
        return [KVFS, "import", "--output", "json", "--from", self.url, *arguments]

    def imported(self, *arguments, code=0, variables=None):
        """Runs an import from this store, checks its exit code, and returns the report of each bucket."""
        done = subprocess.run(
            self.command(*arguments), env=variables or self.variables(), capture_output=True, text=True, check=False
        )
        assert done.returncode == code, (
            f"{arguments}: exit code {done.returncode}, not {code}\n{done.stdout[:6000]}{done.stderr}"
        )
        return {report["bucket"]: report for report in json.loads(done.stdout or "[]")}

    def mirrored(self, source, bucket, *arguments, code=0):
        """Runs a mirror to this store, and checks its exit code. Returns the number of copies, and the reason for each key that differs."""
        command = [
            KVFS,
            "mirror",
            "--once",
            "--output",
            "json",
            "--from",
            f"{source.url}/{bucket}",
            "--to",
            f"{self.url}/{bucket}",
            "--region",
            self.region,
        ]
        done = subprocess.run(
            [*command, *arguments], env=self.variables() | source.as_own(), capture_output=True, text=True, check=False
        )
        assert done.returncode == code, (
            f"{arguments}: exit code {done.returncode}, not {code}\n{done.stdout[:6000]}{done.stderr}"
        )
        rounds = [json.loads(line) for line in done.stdout.split("\n") if line]
        return sum(it["copied"] for it in rounds), dict(line.split(": ", 1) for it in rounds for line in it["problems"])

    def as_own(self):
        """Returns the variables with which commands use this store."""
        return {"KVFS_ENDPOINT": self.url, "KVFS_ACCESS_KEY_ID": self.key, "KVFS_SECRET_ACCESS_KEY": self.secret}

    def wait(self):
        until(lambda: self.s3.list_buckets())
        return self

    def contents(self, bucket, has_versions):
        """Returns all that a client can see of each key, with its newest version first."""
        found = collections.defaultdict(list)
        if not has_versions:
            for page in self.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket):
                for entry in page.get("Contents", []):
                    if not entry["Key"].startswith(".kvfs-mirror."):
                        found[entry["Key"]].append(self.described(Bucket=bucket, Key=entry["Key"]))
            return found
        for page in self.s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
            kinds = {kind: iter(page.get(f"{kind}s", [])) for kind in page["Order"]}
            for entry in sorted((next(kinds[it]) for it in page["Order"]), key=lambda it: not it["IsLatest"]):
                name = dict(Bucket=bucket, Key=entry["Key"], VersionId=entry["VersionId"])
                found[entry["Key"]].append(self.described(**name) if "ETag" in entry else "delete marker")
        return found

    def described(self, **name):
        found = self.s3.get_object(**name)
        described = {field: found.get(field) for field in HEADERS + LOCKS}
        described["Metadata"] = {
            name.lower(): value for name, value in found["Metadata"].items() if name.lower() != "kvfs-mirror"
        }
        described["Hash"] = hashlib.sha256(found["Body"].read()).hexdigest()
        described["Held"] = found.get("ObjectLockLegalHoldStatus") == "ON"
        tags = self.s3.get_object_tagging(**name)["TagSet"] if found.get("TagCount") else []
        described["Tags"] = sorted((tag["Key"], tag["Value"]) for tag in tags)
        return described


def keep_order(http_response, parsed, **_):
    parsed["Order"] = re.findall("<(Version|DeleteMarker)>", http_response.text)


def here():
    names = ["AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
    return Store(*(os.environ[name] for name in names))


def compare(source, target, bucket, has_versions):
    """Fails unless both stores have the same in a bucket. Returns the number of versions."""
    theirs, ours = source.contents(bucket, has_versions), target.contents(bucket, has_versions)
    for key in sorted({*theirs, *ours}):
        assert theirs[key] == ours[key], f"{bucket}/{key}:\n{theirs[key]}\nis here\n{ours[key]}"
    return sum(map(len, theirs.values()))


def refusal(call, **arguments):
    """Returns the error code of a request, or `None` if it succeeds."""
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def until(condition):
    deadline, pause = time.monotonic() + 120, 0.01
    while time.monotonic() < deadline:
        with contextlib.suppress(BotoCoreError, ClientError, OSError, subprocess.CalledProcessError):
            if found := condition():
                return found
        time.sleep(pause)
        # An attempt can start a process, so it must leave the cores to the servers.
        pause = min(2 * pause, 0.25)
    raise TimeoutError(condition)


def free_address():
    """Returns an address with a port that the harness has reserved."""
    return f"127.0.0.1:{PORTS.pop()}"


def start_server(command, log=os.devnull, **options):
    """Starts a server that appends its output to `log`. It is killed when the script ends, also after a failure."""
    with open(log, "a") as file:
        process = subprocess.Popen(command, stdout=file, stderr=file, **options)
    atexit.register(process.kill)
    return process


@contextlib.contextmanager
def running(command, **options):
    """Runs a server until the end of a `with` block."""
    with start_server(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def kvfs(directory="source", address="127.0.0.1:0"):
    os.makedirs(directory, exist_ok=True)
    with contextlib.suppress(FileNotFoundError):
        os.remove(f"{directory}/ready")
    # A restore of the metadata needs the chunks of objects that were replaced.
    with running(
        [KVFS, "up", "--addr", address, "--ready-file", "ready"], cwd=directory, env=os.environ | {"UP_GC_DELAY": "1h"}
    ):
        until(lambda: os.path.getsize(f"{directory}/ready"))
        found = json.loads(subprocess.check_output([KVFS, "keys", "env", "--output", "json"], cwd=directory))
        yield Store(found["AWS_ENDPOINT_URL"], found["AWS_ACCESS_KEY_ID"], found["AWS_SECRET_ACCESS_KEY"])


@contextlib.contextmanager
def minio(key="minio", secret="minio-secret"):
    address = free_address()
    settings = dict(
        MINIO_ROOT_USER=key,
        MINIO_ROOT_PASSWORD=secret,
        MINIO_UPDATE="off",
        MINIO_BROWSER="off",
        MINIO_CALLHOME_ENABLE="off",
    )
    with running(
        [os.environ["MINIO"], "server", "--quiet", "--address", address, "minio-data"], env={**os.environ, **settings}
    ):
        yield Store(f"http://{address}", key, secret).wait()


@contextlib.contextmanager
def garage():
    address, rpc = free_address(), free_address()
    with open("garage.toml", "w") as file:
        file.write(
            f'metadata_dir = "{os.getcwd()}/garage/meta"\ndata_dir = "{os.getcwd()}/garage/data"\nreplication_factor = 1\n'
        )
        file.write(f'rpc_bind_addr = "{rpc}"\nrpc_public_addr = "{rpc}"\nrpc_secret = "{os.urandom(32).hex()}"\n')
        file.write(f'[s3_api]\ns3_region = "garage"\napi_bind_addr = "{address}"\n')
    program = [os.environ["GARAGE"], "-c", "garage.toml"]

    def call(*arguments):
        return subprocess.check_output([*program, *arguments], stderr=subprocess.DEVNULL, text=True)

    with running([*program, "server"]):
        until(lambda: call("status"))
        call("layout", "assign", "-z", "a", "-c", "10G", call("node", "id", "-q")[:16])
        call("layout", "apply", "--version", "1")
        key, secret = "GK" + os.urandom(12).hex(), os.urandom(32).hex()
        until(lambda: call("key", "import", "--yes", key, secret))
        call("key", "allow", "--create-bucket", key)
        yield Store(f"http://{address}", key, secret, "garage").wait()


@contextlib.contextmanager
def seaweed(key="seaweed", secret="seaweed-secret"):
    os.mkdir("seaweed")
    with open("seaweed/s3.json", "w") as file:
        json.dump(
            {
                "identities": [
                    {"name": key, "credentials": [{"accessKey": key, "secretKey": secret}], "actions": ["Admin"]}
                ]
            },
            file,
        )
    ports = {
        f"{service}.{port}": PORTS.pop()
        for service in ("s3", "master", "volume", "filer")
        for port in ("port", "port.grpc")
    }
    flags = "-ip=127.0.0.1 -ip.bind=127.0.0.1 -dir=. -master.peers=none -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=40 -filer"
    flags += " -filer.localSocket=filer.sock -s3 -s3.ip.bind=127.0.0.1 -s3.port.iceberg=0 -s3.config=s3.json -s3.localSocket=s3.sock"
    with running(
        [os.environ["WEED"], "server", *flags.split(), *(f"-{name}={port}" for name, port in ports.items())],
        cwd="seaweed",
    ):
        yield Store(f"http://127.0.0.1:{ports['s3.port']}", key, secret).wait()


def operate(*arguments, directory="source"):
    """Runs a command as the operator of the store in a directory, and returns its output."""
    return subprocess.check_output([KVFS, *arguments], cwd=directory, text=True)
