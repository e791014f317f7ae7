"""Under the name `minio`, a store on four drives loses the first one, which has its metadata."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

from image import isolate
from machines import shell
from minio_shards import write
from minio_tools import InPlace, policy, send, status, with_key
from stores import KVFS, until

isolate()
ROOT, NAMES = Path("drives").absolute(), ["d1", "d2", "d3", "d4"]
IS_MOVED = sys.argv[1] == "moved"


def mount(name, device=None):
    """Mounts a device, which keeps its files while it is unmounted."""
    source = Path("devices", device or name)
    if not source.exists():
        shell(f"mkdir -p {source} {ROOT / name} && mount -t tmpfs -o size=4g,mode=755 none {source}")
    shell(f"mount --bind {source} {ROOT / name}")


def unmount(name):
    shell(f"umount {ROOT / name}")


def start(**variables):
    return InPlace(ROOT, drives=["d{1...4}"], **variables)


def kvfs(*arguments):
    client = max(ROOT.glob("*/.kvfs/client.toml"), key=lambda path: path.stat().st_mtime_ns)
    return json.loads(subprocess.check_output([KVFS, "--client", client, "--output", "json", *arguments]))


def copies():
    return [path.relative_to(ROOT).parts[0] for path in ROOT.rglob("kvfs.secret")]


def new_drives():
    shell(f"umount {ROOT}/* devices/* 2> /dev/null; rm -rf {ROOT} devices")
    for nth, name in enumerate(NAMES):
        mount(name)
        if IS_MOVED:
            write(ROOT / name / "old/k", b"of MinIO", code=(2, 2, nth))
            (ROOT / name / ".minio.sys").mkdir()
            (ROOT / name / ".minio.sys/format.json").write_text(
                json.dumps({"format": "xl", "id": "0a", "xl": {"this": name, "sets": [NAMES]}})
            )


def remove_minio():
    for path in [*ROOT.glob("*/.minio.sys"), *ROOT.glob("*/old")]:
        shutil.rmtree(path)


def new_store():
    """Kills a new store just after it has closed a bucket. Returns the key of a user."""
    new_drives()
    with start() as server:
        s3 = server.ready().s3
        until(lambda: kvfs("status")["tails"]["state"] == "other-device" and len(copies()) == 2)
        s3.create_bucket(Bucket="docs")
        public = policy("Allow s3:GetObject docs/*")
        public["Statement"][0]["Principal"] = "*"
        s3.put_bucket_policy(Bucket="docs", Policy=json.dumps(public))
        user = kvfs("user", "add", "ann", "--read", "docs")
        s3.put_object(Bucket="docs", Key="last", Body=b"put")
        until(lambda: send(f"{server.store.url}/docs/last")[0] == 200)
        s3.delete_bucket_policy(Bucket="docs")
    remove_minio()
    assert "d1" not in copies()
    return user["id"], user["secret"]


def check(store, user):
    assert with_key(store, *user).s3.get_object(Bucket="docs", Key="last")["Body"].read() == b"put"
    store.s3.put_object(Bucket="docs", Key="acl", Body=b"private", ACL="public-read")
    assert [send(f"{store.url}/docs/{key}")[0] for key in ("last", "acl")] == [403, 403]


def recovers(server):
    """Returns whether the start has recovered the store by itself."""
    until(
        lambda: (
            "recovered the metadata" in server.output()
            or "does not recover" in server.output()
            or server.process.poll()
        )
    )
    assert not server.process.poll()
    return "recovered the metadata" in server.output()


def until_four_disks_are_safe():
    def holds():
        now = kvfs("status")
        return now["data"]["state"] == "safe" and [node["health"] for node in now["nodes"]].count("Up") == 4

    try:
        until(holds)
    except TimeoutError:
        raise AssertionError(kvfs("status")) from None


def unmounted():
    user = new_store()
    unmount("d1")
    unmount("d4")
    with start() as server:
        assert not recovers(server) and not server.is_live()
    mount("d4")
    with start() as server:
        assert recovers(server)
        check(server.ready(), user)
        server.store.s3.put_object(Bucket="docs", Key="later", Body=b"put")
    assert not list((ROOT / "d1").iterdir())

    mount("d1")
    with start() as server:
        check(server.ready(), user)
        assert status(server.store.s3.head_object, Bucket="docs", Key="later") == 200
        assert list(ROOT.glob("d1/.kvfs/meta.before-*/tables.redb"))
        until_four_disks_are_safe()
        leaving = copies()[0]
        kvfs("disk", "remove", f"{kvfs('status')['servers'][0]['name']}:{leaving[1:]}")
        until(lambda: leaving not in copies() and len(copies()) == 2)


def replaced():
    user = new_store()
    unmount("d1")
    mount("d1", "empty")
    with start() as server:
        assert recovers(server)
        check(server.ready(), user)
        until_four_disks_are_safe()
        secret = kvfs("cluster", "secret")["secret"]
    with start(KVFS_CLUSTER_SECRET=secret) as server:
        check(server.ready(), user)
        until(lambda: not copies())


def diverged():
    """The first drive has a change that no tail has."""
    new_store()
    with start(KVFS_LOG_TAILS="false") as server:
        server.ready().s3.delete_object(Bucket="docs", Key="last")
    unmount("d1")
    with start() as server:
        assert not recovers(server)
        assert kvfs("cluster", "recover", "--force")["plan"]["may_lack"]
    mount("d1")
    with start() as server:
        assert "several have metadata" in server.refusal()
    assert (ROOT / "d1/.kvfs/meta").exists()


def just_copied():
    """MinIO's files and the first drive vanish as soon as the log calls the copy complete."""
    new_drives()
    with start() as server:
        until(lambda: "volume is copied" in server.output())
    remove_minio()
    unmount("d1")
    with start() as server:
        assert recovers(server)
        assert server.ready().s3.get_object(Bucket="old", Key="k")["Body"].read() == b"of MinIO"


def separate():
    new_drives()
    with start(KVFS_DATA_DIR=str(Path("separate").absolute())) as server:
        server.ready()
        assert Path("separate/meta").exists() and not copies()


for scenario in unmounted, replaced, diverged, just_copied if IS_MOVED else separate:
    if sys.argv[2:] in ([], [scenario.__name__]):
        scenario()
