"""With the default settings, a request neither decrypts nor reveals more than its sender has meant."""

import json
import re
from pathlib import Path

import boto3
import stores
from botocore.config import Config
from command_checks import BELOW_SERVER, S3, STORE, check, run, run_checks, write
from minio_tools import InPlace, admin, policy, send, status
from stores import Store, refusal, until

KMS = dict(ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
SSE_S3 = dict(ServerSideEncryption="AES256")


def encryption(bucket: str, key: str) -> str | None:
    found = S3.head_object(Bucket=bucket, Key=key)
    return found.get("SSEKMSKeyId") or found.get("ServerSideEncryption")


def publishes(store: Store, bucket: str, acl: str = "public-read") -> bool:
    """Uploads an object with a public ACL, and returns whether anybody can read it."""
    store.s3.put_object(Bucket=bucket, Key="acl", Body=b"x", ACL=acl)
    return send(f"{store.url}/{bucket}/acl")[0] == 200


def old_url(operation: str, **parameters: str) -> str:
    keys = dict(aws_access_key_id=STORE.key, aws_secret_access_key=STORE.secret)
    signer = boto3.client("s3", endpoint_url=STORE.url, config=Config(signature_version="s3"), **keys)
    return signer.generate_presigned_url(operation, parameters)


@check
def copies_stay_encrypted(b):
    run("kms create finance")
    for options, expected in (KMS, "finance"), (SSE_S3, "AES256"), ({}, None):
        S3.put_object(Bucket=b, Key="a", Body=b"salary", **options)
        S3.copy_object(Bucket=b, Key="a", CopySource=f"{b}/a", MetadataDirective="REPLACE", ContentType="text/csv")
        S3.copy_object(Bucket=b, Key="moved", CopySource=f"{b}/a")
        assert [encryption(b, "a"), encryption(b, "moved")] == [expected, expected], options

    own = dict(SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    S3.put_object(Bucket=b, Key="own", Body=b"salary", **own)
    S3.copy_object(Bucket=b, Key="a", CopySource=f"{b}/own", **{f"CopySource{name}": own[name] for name in own})
    assert encryption(b, "a") == "AES256"

    # The bucket's default comes before the source's key.
    S3.put_object(Bucket=b, Key="a", Body=b"salary", **KMS)
    run(f"bucket encrypt {b}")
    S3.copy_object(Bucket=b, Key="moved", CopySource=f"{b}/a")
    assert encryption(b, "moved") == "AES256"


@check
def large_copies_stay_encrypted(b):
    for options in SSE_S3, dict(ServerSideEncryption="aws:kms"):
        S3.put_object(Bucket=b, Key="a", Body=bytes(9 << 20), **options)
        copy = dict(CopySource=dict(Bucket=b, Key="a"), Bucket=b, Key="moved")
        assert refusal(S3.copy, **copy) == "InvalidRequest", options
        S3.copy(**copy, ExtraArgs=options)
        assert encryption(b, "moved") == encryption(b, "a")


@check
def acls_need_consent(b):
    assert not publishes(STORE, b) and not publishes(STORE, b, "public-read-write")
    S3.put_bucket_acl(Bucket=b, ACL="public-read")
    assert send(f"{STORE.url}/{b}")[0] == 403
    run(re.search("`kvfs (bucket access .* --unblock-public)`", run(f"bucket info {b}"))[1])
    assert [send(f"{STORE.url}/{path}")[0] for path in (b, f"{b}/acl")] == [200, 200]
    # A client that creates its bucket at each start leaves the public objects public.
    S3.put_bucket_acl(Bucket=b, ACL="private")
    S3.create_bucket(Bucket=b)
    assert publishes(STORE, b)

    S3.create_bucket(Bucket="born-public", ACL="public-read")
    assert publishes(STORE, "born-public")


@check
def commands_create_private_buckets(_):
    write(BELOW_SERVER.parent / "file")
    for line in "mb by-mb", "put file by-put/a", "cp file s3://by-cp/a", "put file by-native/a --chunk-mode cdc":
        run(line, cwd=BELOW_SERVER.parent)
        assert not publishes(STORE, re.search(r"by-\w+", line)[0]), line


@check
def applied_acls(b):
    Path("new.toml").write_text('[buckets.closed]\n[buckets.opened]\nacl = "public-read"\n')
    assert run("apply new.toml --dry-run").count("public access block") == 1
    run("apply new.toml")
    assert not publishes(STORE, "closed") and send(f"{STORE.url}/opened")[0] == 200

    Path("old.toml").write_text(f'[buckets.{b}]\nacl = "public-read"\n')
    run("apply old.toml", "block_public = false", code=1)


@check
def copies_of_buckets_follow_their_source(_):
    names = "source-closed", "source-opened"
    with stores.kvfs() as other:
        for name in names:
            other.s3.create_bucket(Bucket=name)
            S3.create_bucket(Bucket=f"sent-{name}")
            run(f"bucket versions sent-{name} on")
        other.s3.delete_public_access_block(Bucket=names[1])
        other.imported(*(f"s3://{name}" for name in names), variables=other.variables() | STORE.as_own())
        assert [publishes(STORE, name) for name in names] == [False, True]

        S3.delete_public_access_block(Bucket=f"sent-{names[1]}")
        Path("site.key").write_text(stores.operate("user", "add", "site", "--replicate-site", "--output", "json"))
        run(f"target add other s3+{other.url} --key-file site.key")
        for name in names:
            run(f"bucket replicate sent-{name} --to other")
            until(lambda name=name: other.s3.head_bucket(Bucket=f"sent-{name}"))
        assert [publishes(other, f"sent-{name}") for name in names] == [False, True]


@check
def old_urls_list_nothing(b):
    S3.put_object(Bucket=b, Key="private/a", Body=b"x")
    for operation in "list_objects", "list_objects_v2", "list_object_versions", "list_multipart_uploads":
        url = old_url(operation, Bucket=b, Prefix="shared")
        for changed in url, url.replace("prefix=shared&", ""):
            assert send(changed)[0] == 403, changed
    assert b"Version 4" in send(old_url("list_objects", Bucket=b))[1]
    assert send(old_url("get_object", Bucket=b, Key="private/a"))[0] == 200
    assert send(S3.generate_presigned_url("list_objects_v2", dict(Bucket=b, Prefix="shared")))[0] == 200


@check
def old_urls_create_nothing(b):
    """botocore can give a URL for a bucket's setting the same signature as these."""
    assert send(old_url("create_bucket", Bucket="unborn"), "PUT")[0] == 403
    assert send(old_url("delete_bucket", Bucket=b), "DELETE")[0] == 403


@check
def versions_need_a_listing(b):
    with InPlace("drive") as server:
        root = server.ready()
        root.s3.create_bucket(Bucket=b)
        root.s3.put_bucket_versioning(Bucket=b, VersioningConfiguration={"Status": "Enabled"})
        name = dict(Bucket=b, Key="a")
        objects = f"Allow s3:GetObject,s3:DeleteObject {b}/*"
        found, expected = {}, {}
        for user, statements, statuses in [
            ("readonly", [], [200, 403, 403]),
            ("objects", [objects], [200, 403, 403]),
            ("elsewhere", [objects, "Allow s3:ListBucket other"], [200, 403, 403]),
            ("lister", [objects, f"Allow s3:ListBucket {b}"], [200, 200, 204]),
            ("denied", ["Allow s3:* *", f"Deny s3:GetObject,s3:DeleteObject {b}/*"], [403, 403, 403]),
        ]:
            if statements:
                document = json.dumps(policy(*statements)).encode()
                assert admin(root, f"PUT add-canned-policy?name={user}", document)[0] == 200
            printed = server.kvfs("user", "add", user, "--policy", "writeonly", "--output", "json")[1]
            assert admin(root, f"PUT set-user-or-group-policy?userOrGroup={user}&policyName={user}")[0] == 200
            key, _ = json.JSONDecoder().raw_decode(printed)
            s3 = Store(root.url, key["id"], key["secret"]).s3
            old = name | dict(VersionId=root.s3.put_object(**name, Body=b"replaced")["VersionId"])
            root.s3.put_object(**name, Body=b"current")
            found[user] = [status(s3.get_object, **name), status(s3.get_object, **old), status(s3.delete_object, **old)]
            expected[user] = statuses
        assert found == expected, found


run_checks()
