"""The real `mc admin` and minio-py create identities in both stores, whose keys then get the same responses."""

import json
import os
import re
import subprocess
from pathlib import Path

from minio import MinioAdmin
from minio.credentials import StaticProvider
from minio_tools import InPlace, mc, policy_file, send, status, with_key
from stores import KVFS, here

FOLDER = policy_file("Allow s3:GetObject,s3:PutObject docs/in/*")
WHOLE = policy_file("Allow s3:* docs/*")
GUARDED = policy_file("Allow s3:* *", "Deny s3:ListBucket,s3:DeleteObject docs/*")
USERS = {
    "reader": "readonly",
    "writer": "writeonly",
    "both": "readwrite",
    "manager": "consoleAdmin",
    "folder": "folder",
    "whole": "whole",
    "guarded": "guarded",
}
KEYS = [*USERS, "member", "nobody", "off", "of-member", "limited", "of-off", "of-root", "removed"]

# The responses in which the stores differ, by what the page says about them.
PAGE = Path(os.environ["MANUAL"], "operations/reference/compatibility-with-minio.md").read_text()
DIFFERENCES = {
    "a put with tags": "(limited|folder|writer): put with tags",
    "a `Deny` of `s3:ListBucket`": "guarded: list versions",
    "the list of buckets": "reader: list buckets",
    "access to versions": "(reader|limited|folder): get a version",
    "HeadBucket": "reader: head bucket",
}


def by_mc(store):
    for name, file in ("folder", FOLDER), ("whole", WHOLE), ("guarded", GUARDED):
        mc(store, f"admin policy create s {name} {file}")
    for name in [*USERS, "member", "nobody", "off", "removed"]:
        mc(store, f"admin user add s {name} secret-of-{name}")
    for name, policies in (USERS | {"off": "readwrite", "removed": "readwrite", "nobody": "readwrite"}).items():
        mc(store, f"admin policy attach s {policies} --user {name}")
    mc(store, "admin policy detach s readwrite --user nobody")
    mc(store, "admin group add s staff member")
    mc(store, "admin policy attach s whole --group staff")
    for name, user, more in (
        ("of-member", "member", ""),
        ("limited", "both", f"--policy {FOLDER}"),
        ("of-off", "off", ""),
    ):
        mc(store, f"admin user svcacct add s {user} --access-key {name} --secret-key secret-of-{name} {more}")
    mc(store, "admin accesskey create s --access-key of-root --secret-key secret-of-of-root")
    mc(store, "admin user disable s off")
    mc(store, "admin user remove s removed")

    mc(store, "admin group enable s staff")
    # MinIO drops a policy that an edit does not repeat.
    mc(store, f"admin user svcacct edit s limited --name renamed --policy {FOLDER}")
    mc(with_key(store, "reader"), "admin accesskey create s --access-key own --secret-key secret-of-own")
    mc(with_key(store, "reader"), "admin accesskey remove s own")
    mc(with_key(store, "manager"), "admin info s")
    for kind in "webhook", "kafka", "amqp":
        assert "enable=off" in mc(store, f"admin config get s notify_{kind}")
        mc(store, f"admin config set s notify_{kind} enable=off")
        mc(store, f"admin config reset s notify_{kind}")
    for switch in "on", "off":
        mc(store, f"admin config set s compression enable={switch} allow_encryption={switch}")
        assert f"allow_encryption={switch}" in mc(store, "admin config get s compression")
    (holders,) = json.loads(mc(store, "admin policy entities s --policy whole --json"))["result"]["policyMappings"]
    assert holders == dict(policy="whole", users=["whole"], groups=["staff"]), holders
    token = mc(store, "admin prometheus generate s").split("bearer_token:")[1].split()[0]
    assert send(f"{store.url}/minio/v2/metrics/cluster", headers={"Authorization": f"Bearer {token}"})[0] == 200

    users = [json.loads(it) for it in mc(store, "admin user list s --json").splitlines()]
    member = json.loads(mc(store, "admin user info s member --json"))
    key = json.loads(mc(store, "admin user svcacct info s limited --json"))
    assert "limited" in mc(store, "admin accesskey list s both") and "whole" in mc(store, "admin policy list s")
    return (
        sorted((it["accessKey"], it["userStatus"], it.get("policyName")) for it in users),
        member["memberOf"],
        key["parentUser"],
        key.get("impliedPolicy"),
    )


def by_python(store):
    client = MinioAdmin(
        endpoint=store.url.removeprefix("http://"), credentials=StaticProvider(store.key, store.secret), secure=False
    )
    for name, file in ("folder", FOLDER), ("whole", WHOLE), ("guarded", GUARDED):
        client.policy_add(name, file)
    for name in [*USERS, "member", "nobody", "off", "removed"]:
        client.user_add(name, f"secret-of-{name}")
    for name, policies in USERS.items():
        client.attach_policy([policies], user=name)
    for name in "off", "removed":
        client.policy_set("readwrite", user=name)
    client.group_add("staff", ["member"])
    client.attach_policy(["whole"], group="staff")
    client.add_service_account(access_key="of-root", secret_key="secret-of-of-root")
    client.add_service_account(access_key="limited", secret_key="secret-of-limited", policy_file=FOLDER)
    client.user_disable("off")
    client.user_remove("removed")
    client.bucket_quota_set("docs", 1 << 30)

    users = json.loads(client.user_list())
    accounts = json.loads(client.list_service_account(store.key))["accounts"]
    quota = json.loads(client.bucket_quota_get("docs"))["quota"]
    assert json.loads(client.info())["mode"] == "online"
    return (
        {name: (it["status"], it.get("policyName")) for name, it in users.items()},
        sorted(it["accessKey"] for it in accounts),
        quota,
    )


def responses(store):
    """Returns for each key and request whether it succeeds, or else its status."""
    root, table = store.s3, {}
    for key in KEYS:
        s3 = with_key(store, key).s3
        own = dict(Bucket="docs", Key=f"in/{key}")
        version = root.put_object(**own)["VersionId"]
        upload = own | {"UploadId": root.create_multipart_upload(**own)["UploadId"]}
        tags = {"TagSet": [{"Key": "a", "Value": "b"}]}
        requests = {
            "list buckets": (s3.list_buckets, {}),
            "head bucket": (s3.head_bucket, dict(Bucket="docs")),
            "location": (s3.get_bucket_location, dict(Bucket="docs")),
            "list": (s3.list_objects_v2, dict(Bucket="docs")),
            "list a folder": (s3.list_objects_v2, dict(Bucket="docs", Prefix="in/")),
            "list versions": (s3.list_object_versions, dict(Bucket="docs")),
            "list another bucket": (s3.list_objects_v2, dict(Bucket="other")),
            "get": (s3.get_object, own),
            "get outside": (s3.get_object, dict(Bucket="docs", Key="top")),
            "get a version": (s3.get_object, own | dict(VersionId=version)),
            "get tags": (s3.get_object_tagging, own),
            "put": (s3.put_object, own),
            "put with tags": (s3.put_object, own | dict(Tagging="a=b")),
            "put into another bucket": (s3.put_object, own | dict(Bucket="other")),
            "copy": (s3.copy_object, dict(Bucket="docs", Key="in/copy", CopySource="docs/top")),
            "begin an upload": (s3.create_multipart_upload, own),
            "put a part": (s3.upload_part, upload | dict(PartNumber=1)),
            "abort an upload": (s3.abort_multipart_upload, upload),
            "delete": (s3.delete_object, own),
            "delete a version": (s3.delete_object, own | dict(VersionId=version)),
            "tag the bucket": (s3.put_bucket_tagging, dict(Bucket="docs", Tagging=tags)),
            "create a bucket": (s3.create_bucket, dict(Bucket=f"of-{key}")),
        }
        for name, (call, arguments) in requests.items():
            code = status(call, **arguments)
            table[key, name] = 200 if code < 300 else code
    return table


def prepare(store):
    for bucket in "docs", "other":
        store.s3.create_bucket(Bucket=bucket)
    store.s3.put_bucket_versioning(Bucket="docs", VersioningConfiguration={"Status": "Enabled"})
    store.s3.put_object(Bucket="docs", Key="top")
    return store


def compare(theirs, ours, what):
    differing = {it: (theirs[it], ours[it]) for it in theirs if theirs[it] != ours[it]}
    named = {
        it
        for it in differing
        if any(re.fullmatch(pattern, f"{it[0]}: {it[1]}") and text in PAGE for text, pattern in DIFFERENCES.items())
    }
    assert differing.keys() == named, {it: differing[it] for it in differing.keys() - named}
    allowed = sum(it == 200 for it in ours.values())
    print(f"{what}: {len(ours)} requests, {allowed} allowed; {len(differing)} differ, as the page says")


for create in by_python, by_mc:
    with InPlace(f"real-{create.__name__}", os.environ["MINIO"]) as real, InPlace(f"kvfs-{create.__name__}") as ours:
        both = [prepare(real.ready()), prepare(ours.ready())]
        shown = [create(it) for it in both]
        assert shown[0] == shown[1], shown
        expected = responses(real.store)
        compare(expected, responses(ours.store), create.__name__)
        if create is by_python:
            continue

        # An import brings the same identities, and follows their changes on request.
        source = real.store
        for key in KEYS:
            status(source.s3.delete_bucket, Bucket=f"of-{key}")
        mc(source, "quota set s/other --size 5GiB")
        assert source.imported("s3://")["(users)"]["copied"] == 15
        assert source.imported("--compare", "s3://")["(users)"]["equal"] == 15
        assert (
            json.loads(subprocess.check_output([KVFS, "bucket", "quota", "other", "--output", "json"]))["quota"][
                "bytes"
            ]
            == 5 << 30
        )
        mc(source, "admin user add s reader another-secret")
        mc(source, "admin user remove s writer")
        assert source.imported("s3://", code=10)["(users)"]["different"] == 2
        compare(expected, responses(here()), "imported")

        # A user that was removed in kvfs stays removed, with its service accounts.
        subprocess.run([KVFS, "user", "remove", "reader"], check=True, capture_output=True)
        for flags in [], ["--delete", "--yes"]:
            report = source.imported(*flags, "--skip", "versions,settings", "s3://", code=10)["(users)"]
            assert "the user reader: it was removed in kvfs" in str(report["differences"]), report
            assert status(with_key(here(), "reader", "another-secret").s3.get_object, Bucket="docs", Key="top") == 403
        source.imported("--overwrite", "--delete", "--yes", "--skip", "versions,settings", "s3://")
        for key, secret, code in ("reader", "another-secret", 200), ("reader", None, 403), ("writer", None, 403):
            assert status(with_key(here(), key, secret).s3.get_object, Bucket="docs", Key="top") == code
