"""The default settings of a start lose no data, and let nobody in. The argument names the check."""

import base64
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from botocore.client import BaseClient
from machines import ROOT, Machine
from minio_shards import write
from minio_tools import InPlace, admin, send, status, with_key
from stores import KVFS, free_address, refusal, start_server, until

OLD, NEW = "0123456789abcdef" * 4, "fedcba9876543210" * 4
CONFIRM = "kvfs cluster secret --confirm"


def refused(machine: Machine) -> str:
    """Returns the log of a start that must fail."""
    process = machine.start().process
    until(lambda: process.poll() is not None or "kvfs is ready" in machine.log())
    assert process.poll(), machine.log()
    return machine.log()


def first_key() -> None:
    one = Machine("one", 2, **ROOT, KVFS_BUCKETS="docs").start().ready()
    s3 = one.store().s3
    upload = dict(Bucket="docs", Key="a", Body=b"a", ServerSideEncryption="AES256")
    assert refusal(s3.put_object, **upload) == "InvalidRequest"
    assert CONFIRM in one.kvfs("kms", "create", "finance", code=4)
    assert not one.kvfs("kms", "list")["keys"]

    # A master key needs no confirmation, but the way back to the cluster secret does.
    Path("master.key").write_text(NEW)
    one.stop()
    one.settings["KVFS_MASTER_KEY_FILE"] = os.path.abspath("master.key")
    one.start().ready()
    s3.put_object(**upload)
    assert CONFIRM in one.kvfs("kms", "rewrap", "--root", "cluster", code=4)
    one.stop()

    confirmed = Machine("confirmed", 2).start().ready()
    confirmed.kvfs("cluster", "secret", "--confirm")
    first = Machine("first", 2).start().ready()
    token = first.kvfs("cluster", "token")
    Machine("second", 1, KVFS_JOIN=token["join"], KVFS_CLUSTER_SECRET=token["secret"]).start().ready()
    first.until("the key is created", bool, "kms", "create", "finance")
    for other in confirmed, Machine("without-disks").start().ready():
        other.kvfs("kms", "create", "finance")
    at_start = Machine("at-start", 2, **ROOT, KVFS_BUCKETS="docs", KVFS_ENCRYPT_NEW_BUCKETS="true").start().ready()
    assert at_start.store().s3.put_object(Bucket="docs", Key="a")["ServerSideEncryption"] == "AES256"


def changed_secret() -> None:
    def credentials(machine: Machine) -> BaseClient:
        key = machine.kvfs("keys", "env")
        return machine.store(key["AWS_ACCESS_KEY_ID"], key["AWS_SECRET_ACCESS_KEY"]).s3

    def reads(client: str) -> bytes:
        return subprocess.run([KVFS, "--client", client, "get", "docs/a", "-"], capture_output=True, check=False).stdout

    # The second store has derived its keys again, in a rotation.
    for name, rotates in ("first", False), ("rotated", True):
        token = "the admin token of the settings"
        one = Machine(name, KVFS_CLUSTER_SECRET=OLD, KVFS_BUCKETS="docs").start().ready()
        if rotates:
            one.kvfs("cluster", "rotate-credentials", KVFS_CLUSTER_SECRET=OLD)
        one.stop()
        one.settings["KVFS_ADMIN_TOKEN"] = token
        old_s3 = credentials(one.start().ready())
        old_s3.put_object(Bucket="docs", Key="a", Body=b"payroll")
        own = f"{name}/kvfs-data/client.toml"
        shutil.copy(own, "derived.toml")
        assert reads("derived.toml") == b"payroll"
        if rotates:
            one.kvfs("urlkey", "rotate", "--secret-file", "url.key")
            derived = Path("derived.toml").read_text()
            until(lambda own=own, derived=derived: Path(own).read_text() != derived)
        url_keys = one.kvfs("urlkey", "list")

        one.stop()
        one.settings |= dict(KVFS_CLUSTER_SECRET=NEW, KVFS_OLD_CLUSTER_SECRET=OLD)
        one.start().ready()
        until(lambda: not reads("derived.toml"))
        until(lambda old_s3=old_s3: refusal(old_s3.list_buckets) == "InvalidAccessKeyId")
        until(credentials(one).list_buckets)
        assert until(lambda own=own: reads(own)) == b"payroll"
        assert one.kvfs("urlkey", "list") == url_keys and token in Path(own).read_text()

        # The keys are replaced only once.
        replaced = Path(own).read_text()
        one.stop()
        one.start().ready().stop()
        assert Path(own).read_text() == replaced


def default_key() -> None:
    Path("minio").symlink_to(KVFS)

    def start(directory: str, *flags: str, **variables: str) -> str | None:
        """Returns the error of a start, or `None` if the server becomes ready."""
        log = Path(f"{directory}.log")
        log.write_text("")
        process = start_server(["./minio", "server", *flags, directory], log=log, env=dict(variables, HOME=os.getcwd()))
        until(lambda: process.poll() is not None or "API:" in log.read_text())
        process.terminate()
        return log.read_text() if process.wait() else None

    local = free_address()
    everywhere = local.removeprefix("127.0.0.1")
    for flags, variables in [
        (["--address", everywhere], {}),
        (["--address", everywhere], dict(MINIO_USER="boss", MINIO_PASSWORD="a long password")),
        (["--address", free_address(), "--console-address", everywhere], {}),
    ]:
        assert "set MINIO_ROOT_USER" in (start("new", *flags, **variables) or ""), (flags, variables)
        assert not Path("new").exists()
    both = dict(MINIO_ROOT_USER="minioadmin", MINIO_ROOT_PASSWORD="minioadmin")
    for directory, address, variables in [("local", local, {}), ("named", everywhere, both), ("named", everywhere, {})]:
        assert start(directory, "--address", address, **variables) is None


def ignored_protection() -> None:
    for nth, (name, value) in enumerate(
        [
            ("MINIO_KMS_AUTO_ENCRYPTION", "on"),
            ("EDGE_TLS_CERT", "public.crt"),
            ("KVFS_ENCRYPT_NEW_BUCKET", "true"),
            ("KVSF_S3_AUDIT_LOG", "audit.log"),
            ("KVFS_ACL_GRANT", "false"),
            ("KVFS_AUDIT_LOG_FILE", "audit.log"),
        ]
    ):
        assert name in refused(Machine(f"wrong{nth}", **{name: value}))
    variables = dict(os.environ, UP_ENCRYPT_NEW_BUCKET="true")
    up = start_server([KVFS, "up", "--addr", "127.0.0.1:0"], log="up.log", env=variables)
    assert until(up.poll) and "ask for a protection" in Path("up.log").read_text()

    Path(".minio/certs").mkdir(parents=True)
    Path(".minio/certs/public.crt").touch()
    harmless = dict(MINIO_ARGS="/data", MINIO_KMS_AUTO_ENCRYPTION="off", KVFS_REPAIR_AFTR="1m", ZFS_SNAPSHOT_DIR="/z")
    replaced = dict(EDGE_S3_AUDIT_LOG="old.log", KVFS_S3_AUDIT_LOG="audit.log")
    Machine("right", 1, **harmless, **replaced).start().ready().stop()
    switched_off = dict(MINIO_AUDIT_WEBHOOK_ENABLE="off", MINIO_AUDIT_WEBHOOK_ENDPOINT="http://127.0.0.1:1")
    Machine("off", **switched_off, KVFS_ENCRYPTION="none", KVFS_CA_PATH="ca.pem").start().ready().stop()


def root_access() -> None:
    def volume(name: str, access: str) -> Path:
        root = Path(name)
        write(root / "docs/a", b"a")
        config = {"api": {"_": [{"key": "root_access", "value": access}]}}
        write(root / ".minio.sys/config/config.json", json.dumps(config).encode())
        job = dict(accessKey="job", secretKey="secret-of-job", status="on", parentUser="ops@example.org")
        claims = base64.urlsafe_b64encode(b'{"sa-policy": "inherited-policy"}').decode().rstrip("=")
        job["sessionToken"] = f"x.{claims}.y"
        write(
            root / ".minio.sys/config/iam/service-accounts/job/identity.json", json.dumps({"credentials": job}).encode()
        )
        (root / ".minio.sys/format.json").write_text('{"format": "xl-single", "id": "0a", "xl": {"sets": [["0b"]]}}')
        return root

    def reads(server: InPlace) -> list[int]:
        until(lambda: server.is_live() or server.process.poll())
        return [
            status(it.s3.get_object, Bucket="docs", Key="a") for it in (server.store, with_key(server.store, "job"))
        ]

    root = volume("off", "off")
    for _ in range(2):
        with InPlace(root) as server:
            assert reads(server) == [403, 403]
            assert server.kvfs("get", "docs/a", "-") == (0, "a")
    with InPlace(root) as server:
        until(server.is_live)
        assert server.kvfs("keys", "enable", server.store.key)[0] == 0
        until(lambda: reads(server) == [200, 403])
    for root, variables in (volume("on", "on"), {}), (volume("overridden", "off"), dict(MINIO_API_ROOT_ACCESS="on")):
        with InPlace(root, **variables) as server:
            assert reads(server) == [200, 200]


def bucket_named_minio() -> None:
    one = Machine("one", **ROOT, KVFS_BUCKETS="minio,docs").start().ready()
    root = one.store()
    Path("one/ann.key").write_text("secret-of-ann")
    one.kvfs("user", "add", "ann", "--read", "docs", "--id", "ann", "--secret-file", "ann.key")
    ann = with_key(root, "ann").s3
    until(lambda: ann.list_objects_v2(Bucket="docs"))

    assert admin(root, "PUT set-user-status?accessKey=ann&status=disabled")[0] == 200
    assert not root.s3.list_objects_v2(Bucket="minio")["KeyCount"]
    until(lambda: status(ann.list_objects_v2, Bucket="docs") == 403)
    assert send(f"{root.url}/minio/admin/v4/set-user-status", "PUT", b"")[0] == 426
    root.s3.put_object(Bucket="minio", Key="admin/notes.txt", Body=b"an object")
    assert root.s3.get_object(Bucket="minio", Key="admin/notes.txt")["Body"].read() == b"an object"


def visible_folder() -> None:
    drive = Path("drive").absolute()
    (drive / ".minio.sys").mkdir(parents=True)
    (drive / "kvfs/below").mkdir(parents=True)
    Path("link").symlink_to(drive / "kvfs/below")
    for name, disk, settings in [
        ("disk", drive / "kvfs", {}),
        ("linked", Path("link").absolute(), {}),
        ("metadata", None, dict(KVFS_DATA_DIR=str(drive / "kvfs/data"))),
    ]:
        machine = Machine(name, **settings)
        machine.disks = [disk] if disk else []
        assert f"Use {drive}/.kvfs instead" in refused(machine), machine.log()
    assert os.listdir(drive / "kvfs") == ["below"]

    # This store was there before MinIO.
    shared = Path("shared").absolute()
    (shared / "store").mkdir(parents=True)
    old = Machine("old", **ROOT, KVFS_BUCKETS="docs")
    old.disks = [shared / "store"]
    old.start().ready().store().s3.put_object(Bucket="docs", Key="a", Body=bytes(100_000))
    old.stop()
    (shared / ".minio.sys").mkdir()
    rename = f"mv -T {shared}/store {shared}/.kvfs"
    old.start().ready().until("the status has the command", lambda it: rename in str(it["warnings"]), "status")
    old.stop()
    subprocess.run(rename.split(), check=True)
    old.disks = [shared / ".kvfs"]
    assert old.start().ready().store().s3.get_object(Bucket="docs", Key="a")["Body"].read() == bytes(100_000)
    assert "MinIO" not in str(old.kvfs("status")["warnings"])


def padded_variables() -> None:
    one = Machine("one", KVFS_ROOT_USER="root ", KVFS_ROOT_PASSWORD_FILE="password\n", KVFS_BUCKETS="docs")
    one.settings["KVFS_LOG_FORMAT"] = "text "
    Path("one/password").write_text("8 bytes!")

    padded = dict(KVFS_BACKUP_KEEP="7d ", KVFS_BACKUP_KEEP_WEEKLY="8 ", KVFS_BACKUP_KEEP_DAILY="\t7\r\n")
    for variables, is_valid in (padded, True), (padded | dict(KVFS_BACKUP_KEEP_WEEKLY="8 x "), False):
        done = subprocess.run([KVFS, "backup", "prune", "absent"], env=variables, capture_output=True, check=False)
        assert (b"invalid digit" not in done.stderr) == is_valid, done.stderr

    one.start().ready().store().s3.put_object(Bucket="docs", Key="a")
    one.kvfs("ls", "docs", KVFS_ENDPOINT=f" {one.place.s3}\n", KVFS_CLIENT="kvfs-data/client.toml ")
    os.link("one/kvfs-data/client.toml", "one/with a space ")
    one.kvfs("ls", "docs", KVFS_CLIENT="with a space ")


globals()[sys.argv[1]]()
