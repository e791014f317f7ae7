"""An undo from versions brings back the headers, the tags and the ACL of a version, or says what it could not."""

import json
import re
from datetime import timedelta

from command_checks import S3, check, keys, put, run, run_checks
from minio_tools import send
from stores import until

EVERYBODY = "http://acs.amazonaws.com/groups/global/AllUsers"
SIGNED_IN = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers"
SSE_C = dict(SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)


def next_second(bucket):
    """Returns the last second with earlier writes, and the following one, in which later writes begin."""

    def tick():
        put(bucket, "tick")
        return S3.head_object(Bucket=bucket, Key="tick")["LastModified"]

    time = tick()
    until(lambda: tick() > time)
    return [f"{it:%Y-%m-%dT%H:%M:%SZ}" for it in (time, time + timedelta(seconds=1))]


def grants(bucket, key):
    found = S3.get_object_acl(Bucket=bucket, Key=key)["Grants"]
    return sorted((it["Grantee"].get("URI") or it["Grantee"]["ID"], it["Permission"]) for it in found)


@check
def an_overwrite_with_the_same_bytes_is_undone(b):
    run(f"bucket versions {b} on")
    S3.put_object(Bucket=b, Key="site/app.js", Body="x", ContentType="text/javascript")
    S3.put_object(Bucket=b, Key="site/tagged", Body="x", Tagging="a=b")
    put(b, "site/page", "site/same", "site/untouched")
    _, since = next_second(b)
    copy = dict(CopySource=f"{b}/site/app.js", MetadataDirective="REPLACE", CacheControl="no-cache")
    S3.copy_object(Bucket=b, Key="site/app.js", **copy)
    put(b, "site/tagged", "site/same")
    put(b, "site/page", body="new")

    run(f"undo -r {b}/site --since {since}", "restored 3 (")
    found = S3.head_object(Bucket=b, Key="site/app.js")
    assert found["ContentType"] == "text/javascript" and "CacheControl" not in found, found
    assert S3.get_object_tagging(Bucket=b, Key="site/tagged")["TagSet"] == [{"Key": "a", "Value": "b"}]
    run(f"undo -r {b}/site --since {since}", "no delete or replacement", code=3)


@check
def the_acl_comes_back(b):
    run(f"bucket versions {b} on")
    S3.delete_public_access_block(Bucket=b)
    S3.put_object(Bucket=b, Key="site/logo.png", ACL="public-read", StorageClass="REDUCED_REDUNDANCY")
    owner = S3.get_object_acl(Bucket=b, Key="site/logo.png")["Owner"]["ID"]
    S3.put_object(Bucket=b, Key="site/staff", GrantFullControl=f"id={owner}", GrantReadACP=f"uri={SIGNED_IN}")
    names = keys(b)
    before = [grants(b, key) for key in names]
    to, since = next_second(b)

    def delete(key):
        S3.delete_object(Bucket=b, Key=key)

    def make_private(key):
        S3.put_object(Bucket=b, Key=key, **{"StorageClass": "REDUCED_REDUNDANCY"} if "logo" in key else {})

    for damage, lines in [
        (delete, [f"undo -r {b}/site"]),
        (delete, [f"undo {b}/{key}" for key in names]),
        (make_private, [f"undo -r {b}/site --since {since}"]),
        (make_private, [f"restore {b}/site/ --to {to}"]),
    ]:
        for key in names:
            damage(key)
        for line in lines:
            assert "was not restored" not in run(line)
        assert [grants(b, key) for key in names] == before, lines
        assert send(f"{S3.meta.endpoint_url}/{b}/site/logo.png")[0] == 200
        assert S3.head_object(Bucket=b, Key="site/logo.png")["StorageClass"] == "REDUCED_REDUNDANCY"


@check
def a_lost_acl_is_named(b):
    run(f"bucket versions {b} on")
    for key in ["blocked", "unreadable"]:
        S3.put_object(Bucket=b, Key=key, ACL="public-read")
        S3.delete_object(Bucket=b, Key=key)

    key = json.loads(run(f"user add writer --write {b} --json"))
    writer = {"KVFS_ACCESS_KEY_ID": key["id"], "KVFS_SECRET_ACCESS_KEY": key["secret"]}
    run(f"undo {b}/unreadable", "its ACL was not restored", "s3:GetObjectVersionAcl", **writer)
    S3.put_public_access_block(Bucket=b, PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    run(f"undo {b}/blocked", "its ACL was not restored", "forbids public ACLs")
    assert all((EVERYBODY, "READ") not in grants(b, key) for key in ["blocked", "unreadable"])


@check
def a_lock_that_stays_behind_is_named(start):
    b = f"{start}-locked"
    S3.create_bucket(Bucket=b, ObjectLockEnabledForBucket=True)
    S3.put_object(Bucket=b, Key="held", ObjectLockLegalHoldStatus="ON")
    S3.put_object(Bucket=b, Key="retained", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate="2099-01-01")
    put(b, "free")
    for key in keys(b):
        S3.delete_object(Bucket=b, Key=key)
    text = run(f"undo -r {b}", "restored 3 objects")
    assert re.findall(r"warning: (\w+): its retention or legal hold", text) == ["held", "retained"], text


@check
def sse_c_is_named(b):
    run(f"bucket versions {b} on")
    S3.put_object(Bucket=b, Key="vault/pay", **SSE_C)
    put(b, "vault/plain")
    run(f"cp s3://{b}/vault/pay .", "SSE-C", code=1)
    run(f"stat {b}/vault/pay", "customer-provided key", code=1)
    to, since = next_second(b)
    for key in ["vault/pay", "vault/plain"]:
        S3.delete_object(Bucket=b, Key=key)

    run(f"undo -r {b}/vault --since {since}", "SSE-C", "kvfs rm", f"restored {b}/vault/plain", code=10)
    run(f"undo -r {b}/vault", "SSE-C", "kvfs rm", code=10)
    run(f"restore {b}/vault/ --to {to}", "SSE-C", "kvfs rm", code=10)
    advice = re.search("`kvfs (rm .*)`", run(f"undo {b}/vault/pay", "SSE-C", code=4))[1]
    run(advice)
    assert S3.head_object(Bucket=b, Key="vault/pay", **SSE_C)


run_checks()
