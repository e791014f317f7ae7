"""The events of administrators, the use of keys, `NAME:public` after a restart, and the recovery of a history."""

import atexit
from pathlib import Path

import machines
from machines import ROOT, Machine
from stores import refusal

atexit.register(machines.end_all)
one = Machine("one", 1, **ROOT, KVFS_BUCKETS="site:public,later,kept,keys")
s3 = one.start().ready().store().s3
one.kvfs("cluster", "secret", "--confirm")
KMS = {"Bucket": "keys", "ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "finance"}


def check_events() -> None:
    steps = {
        "target add hook http://127.0.0.1:1/sesame": "The target hook was set",
        "target remove hook": "The target hook was removed",
        "kms create spare": "The KMS key spare was set: version 1",
        "kms disable spare": "The KMS key spare was set: disabled",
        "user add ann --read kept": "The user admin/ann was created",
        "user remove ann": "The user admin/ann was removed",
        "bucket limit 77": "The limit of buckets was set: 77",
        "bucket rewrite later": "a rewrite was started",
    }
    for command in steps:
        one.kvfs(*command.split())
    events = str(one.kvfs("events", "--limit", "100"))
    assert all(it in events for it in steps.values()) and "sesame" not in events, events


def check_public_once() -> None:
    """The second bucket gets `:public` when it already exists."""
    one.settings["KVFS_BUCKETS"] = "site:public,later:public"
    for bucket in "site", "later":
        s3.get_bucket_policy(Bucket=bucket)
        s3.delete_bucket_policy(Bucket=bucket)
        one.stop()
        one.start().ready()
        assert refusal(s3.get_bucket_policy, Bucket=bucket) == "NoSuchBucketPolicy", bucket


def check_recovery() -> None:
    """A deleted object shares its body with a present one, or with another deleted one."""
    one.kvfs("bucket", "history", "kept", "--keep", "1d")
    for key in "ab":
        s3.put_object(Bucket="kept", Key=key, Body=key)
        s3.copy_object(Bucket="kept", Key=f"{key}2", CopySource=f"kept/{key}")
    # A change of tags keeps a version too, which must not give a second file.
    for key in "a", "a2":
        s3.put_object_tagging(Bucket="kept", Key=key, Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    for key in "a", "b", "b2":
        s3.delete_object(Bucket="kept", Key=key)
    one.kvfs("meta", "backup", "--out", "backup")
    one.stop()
    one.kvfs("recover", "--meta", "backup", "--to", "saved", "--node", f"{one.disks[0]}/kvfs")
    found = sorted((it.name, it.read_text()) for it in Path("one/saved").glob("_versions/*/kept/*"))
    assert found == [("a", "a"), ("b", "b"), ("b2", "b")], found
    one.start().ready()


def check_key_versions() -> None:
    one.kvfs("kms", "create", "finance")
    one.kvfs("bucket", "history", "keys", "--keep", "1d")
    s3.put_object(**KMS, Key="old", Body="old")
    upload = {"Bucket": "keys", "Key": "parts", "UploadId": s3.create_multipart_upload(**KMS, Key="parts")["UploadId"]}
    etag = s3.upload_part(**upload, PartNumber=1, Body="parts")["ETag"]
    one.kvfs("kms", "rotate", "finance")
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    for key in "old", "parts":
        s3.copy_object(**KMS, Key=f"{key}-copy", CopySource=f"keys/{key}")
        assert one.kvfs("inspect", f"keys/{key}-copy")["encryption"]["key"] == "finance/2", key
        assert s3.get_object(Bucket="keys", Key=f"{key}-copy")["Body"].read().decode() == key

    s3.delete_object(Bucket="keys", Key="old")
    names = one.kvfs("kms", "usage", "finance/1")["names"]
    assert [it.split(" (version ")[0] for it in names] == ["keys/parts", "keys/old"], names
    counts = [(it["key"], it["version"], it["objects"]) for it in one.kvfs("kms", "usage")["versions"]]
    assert counts == [("finance", 1, 2), ("finance", 2, 2), ("spare", 1, 0)], counts


for check in check_events, check_public_once, check_recovery, check_key_versions:
    check()
print("events, public buckets, recovered histories and the versions of keys are as the manual says")
