"""`--prepare`, resumed copies, and the starts after a move. This script writes the volumes itself."""

import json
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import msgpack
from image import isolate
from minio_shards import change_byte, write
from minio_tools import InPlace, hashes, policy, send, status, with_key
from stores import KVFS, free_address, until

LONG, IAM = bytes(range(256)) * 300, ".minio.sys/config/iam"
VERSIONS = {"VersioningConfigXML": "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"}


def ended(root, flag, **options):
    with InPlace(root, flags=[flag], **options) as command:
        return command.process.wait(120), command.output()


def expect(result, succeeds, *texts):
    assert (result[0] == 0) == succeeds and all(it in result[1] for it in texts), result


def set_format(drive, volume_id="0a", drives=None):
    (drive / ".minio.sys/tmp").mkdir(parents=True, exist_ok=True)
    (drive / ".minio.sys/format.json").write_text(
        json.dumps({"format": "xl", "id": volume_id, "xl": {"this": drive.name, "sets": [drives or [drive.name]]}})
    )


def settings(root, bucket, **documents):
    write(
        root / f".minio.sys/buckets/{bucket}/.metadata.bin", b"\1\0\1\0" + msgpack.packb({"Name": bucket, **documents})
    )


def volume(name):
    root, public = Path(name), policy("Allow s3:GetObject docs/*")
    public["Statement"][0]["Principal"] = "*"
    set_format(root)
    for key in "same", "replaced", "deleted", "torn":
        write(root / "docs" / key, LONG)
    settings(root, "docs", PolicyConfigJSON=json.dumps(public), QuotaConfigJSON='{"quota": 1, "quotatype": "hard"}')
    for bucket in "gone", "renewed":
        write(root / bucket / "k", LONG, None, has_ids=True)
        settings(root, bucket, **VERSIONS)
    for key, document in {
        "users/ann/identity.json": {"credentials": dict(secretKey="secret-of-ann", status="on")},
        "policies/own/policy.json": {"Policy": policy("Allow s3:* docs/*", "Allow s3:* gone/${ldap:username}/*")},
        "groups/staff/members.json": dict(status="enabled", members=["ann"]),
        "policydb/groups/staff.json": {"policy": "own"},
    }.items():
        write(root / IAM / key, json.dumps(document).encode())
    return root


def contents(s3):
    keys = [
        (bucket["Name"], it["Key"])
        for bucket in s3.list_buckets()["Buckets"]
        for it in s3.list_objects_v2(Bucket=bucket["Name"])["Contents"]
    ]
    return {f"{bucket}/{key}": s3.get_object(Bucket=bucket, Key=key)["Body"].read() for bucket, key in keys}


def prepared():
    root = volume("prepared")
    (root / "docs/dump.sql").touch()
    expect(ended(root, "--check"), True, "then a pause of", "left behind: ", "ldap:username", "dump.sql")
    expect(ended(root, "--prepare", KVFS_IMPORT_RATE="0"), False, "KVFS_IMPORT_RATE")
    write(root / "docs/changing", LONG)
    next(root.glob("docs/changing/*/part.1")).unlink()
    before, taken = hashes(root), free_address()
    with socket.create_server(("127.0.0.1", int(taken.split(":")[1]))):
        for copied in 8, 0:
            ports = dict(address=taken, KVFS_UI_ADDR=taken, KVFS_WEBSITE_ADDR=taken, KVFS_CLUSTER_ADDR=taken)
            expect(ended(root, "--prepare", **ports), True, f"copied={copied}", "passed over: damaged:docs/changing")
    assert hashes(root) == before

    # Only the user can make it serve without MinIO's files. It has no users and no policies then.
    lost = Path("lost")
    shutil.copytree(root / ".kvfs", lost / ".kvfs")
    variables = {"KVFS_ADDR": "127.0.0.1:0", "KVFS_CLUSTER_ADDR": "127.0.0.1:0"}
    done = subprocess.run(
        [KVFS, "server", lost], env=variables, capture_output=True, text=True, check=False, timeout=120
    )
    expect((done.returncode, done.stderr), False, "only prepared")
    set_format(lost, "0b")
    expect(ended(lost, "--quiet"), False, "another volume", "only copy")
    shutil.rmtree(lost / ".minio.sys")
    with InPlace(lost, KVFS_IMPORT_KEEP="incomplete") as server:
        server.ready().s3.put_object(Bucket="docs", Key="over", Body=b"the quota")
        assert (
            send(f"{server.store.url}/docs/same")[0]
            == status(with_key(server.store, "ann").s3.head_object, Bucket="docs", Key="same")
            == 403
        )
    set_format(lost)
    expect(ended(lost, "--prepare"), False, "has served clients")

    for path in "docs/deleted", "gone", ".minio.sys/buckets/gone":
        shutil.rmtree(root / path)
    shutil.rmtree(root / ".minio.sys/buckets/renewed")
    expect(ended(root, "--quiet"), False, "settings of its bucket are missing")
    settings(root, "renewed")
    for key in "docs/replaced", "docs/changing", "renewed/k":
        write(root / key, b"new", first=1)
    write(root / "docs/torn", LONG, first=1)
    for part in root.glob("docs/torn/*/part.1"):
        part.unlink()
    # The start must not read this object again.
    change_byte(next(root.glob("docs/same/*/part.1")), 100)
    expect(ended(root, "--quiet"), False, "KVFS_IMPORT_SKIP", "damaged:docs/torn")
    expect(ended(root, "--quiet", KVFS_IMPORT_SKIP="damaged:docs/torn"), False, "only intact copy")
    with InPlace(root, KVFS_IMPORT_SKIP="damaged:docs/torn", KVFS_IMPORT_KEEP="source") as server:
        s3 = server.ready().s3
        assert contents(s3) == {
            "docs/same": LONG,
            "docs/replaced": b"new",
            "docs/changing": b"new",
            "renewed/k": b"new",
        }
        assert (
            "Status" not in s3.get_bucket_versioning(Bucket="renewed")
            and send(f"{server.store.url}/docs/same")[0] == 200
        )
    expect(ended(root, "--prepare"), False, "has served clients")


def resumed():
    root = volume("resumed")
    change_byte(next(root.glob("renewed/k/*/part.1")), 100)
    expect(ended(root, "--quiet"), False, "damaged:renewed/k")
    with InPlace(root, KVFS_IMPORT_SKIP="damaged,bucket-policy:docs,quota:docs,users,tags") as server:
        s3 = server.ready().s3
        assert (
            send(f"{server.store.url}/docs/same")[0]
            == status(with_key(server.store, "ann").s3.head_object, Bucket="docs", Key="same")
            == 403
        )
        assert not s3.get_object_tagging(Bucket="docs", Key="same")["TagSet"]
        s3.put_object(Bucket="docs", Key="over", Body=b"the quota")
        until(lambda: "volume is copied" in server.output())
        assert "keep its files" in server.output() and "directories=" not in server.output()

    expect(ended(root, "--check"), True, "is complete")
    (root / ".minio.sys/tmp/late").touch()
    expect(ended(root, "--check"), False, "KVFS_IMPORT_KEEP=")

    # The removal is interrupted, and later MinIO starts once more.
    for path in "docs", "gone", "renewed", ".minio.sys/buckets":
        shutil.rmtree(root / path)
    (root / ".minio.sys/format.json").unlink()
    for warning in "interrupted removal", "new, empty volume":
        with InPlace(root) as server:
            server.ready().s3.head_object(Bucket="docs", Key="over")
            until(lambda server=server, warning=warning: warning in server.output())
        set_format(root, "0b")
        (root / "of-a-script").mkdir(exist_ok=True)
    write(root / "of-a-script/k", b"new")
    expect(ended(root, "--quiet"), False, "KVFS_IMPORT_KEEP=", "keep each .kvfs")


def space():
    """Four drives of 2+2 are 40 % full. The objects are equal, so only the estimate meets the limit."""
    root, names = Path("drives"), ["d1", "d2", "d3", "d4"]
    for index, name in enumerate(names):
        (root / name).mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=200m", "none", root / name], check=True)
        set_format(root / name, drives=names)
        for nth in range(20):
            write(root / name / f"docs/{nth}", b"x" * (8 << 20), code=(2, 2, index))
    expect(ended(root, "--check", drives=names), True, "redundancy EC:2", "may lose 2 of its drives, and MinIO 2")
    too_full = ended(root, "--check", drives=names, KVFS_REDUNDANCY="auto")
    expect(too_full, False, "about half", "d4/.kvfs\n", "--lazy s3://", "--free-source s3://")

    # At this rate, the copy would take minutes. MinIO fills a drive meanwhile.
    with InPlace(root, drives=names, flags=["--prepare"], KVFS_IMPORT_RATE="1MiB/s") as command:
        until(lambda: "copying MinIO's volume" in command.output())
        with (root / "d3/filler").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(root / "d3").free - (28 << 20))
        expect((command.process.wait(120), command.output()), False, "to leave MinIO 30 MiB")
    (root / "d3/filler").unlink()
    with InPlace(root, drives=names) as server:
        assert server.ready().s3.get_object(Bucket="docs", Key="19")["Body"].read() == b"x" * (8 << 20)
        server.directory /= "d1"
        expect(server.kvfs("status"), True, "2+2")


if sys.argv[1] == "space":
    isolate()
    space()
else:
    resumed()
    prepared()
