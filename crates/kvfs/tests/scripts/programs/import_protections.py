"""An imported bucket is as private and as encrypted as its source, and a refused sign-in names its cause."""

import json
import os
import subprocess
import urllib.error
import urllib.request

import stores
import strict_store

here = stores.here()
PUBLIC = {"Effect": "Allow", "Action": "s3:GetObject"}


def create(bucket, *statements, **encryption):
    source.s3.create_bucket(Bucket=bucket)
    source.s3.put_object(Bucket=bucket, Key="a", Body=b"a", **encryption)
    common = {"Principal": "*", "Resource": f"arn:aws:s3:::{bucket}/*"}
    if statements:
        source.s3.put_bucket_policy(
            Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [common | it for it in statements]})
        )


def is_public(bucket):
    try:
        return urllib.request.urlopen(f"{here.url}/{bucket}/a").status == 200
    except urllib.error.HTTPError:
        return False


def encryption(bucket, key):
    found = here.s3.head_object(Bucket=bucket, Key=key)
    return found.get("SSEKMSKeyId") or found.get("ServerSideEncryption")


def blocks():
    hidden = {"Effect": "Deny", "Action": "s3:GetBucketPublicAccessBlock", "Resource": "arn:aws:s3:::hidden"}
    for bucket, statements, code in ("blocked", [PUBLIC], 0), ("hidden", [PUBLIC, hidden], 10):
        create(bucket, *statements)
        source.s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
        source.imported(f"s3://{bucket}", code=code)
        assert not is_public(bucket), bucket
    source.imported("--skip", "public-access-block", "s3://hidden")
    assert is_public("hidden")


def demanding_policies():
    for bucket, algorithm, expected in ("managed", "AES256", "AES256"), ("named", "aws:kms", "default"):
        demand = {
            "Effect": "Deny",
            "Action": "s3:PutObject",
            "Condition": {"StringNotEquals": {"s3:x-amz-server-side-encryption": algorithm}},
        }
        create(bucket, demand, ServerSideEncryption=algorithm)
        source.imported(f"s3://{bucket}")
        name = dict(Bucket=bucket, Key="b")
        name["UploadId"] = source.s3.create_multipart_upload(**name, ServerSideEncryption=algorithm)["UploadId"]
        part = {"PartNumber": 1, "ETag": source.s3.upload_part(**name, PartNumber=1, Body=b"b")["ETag"]}
        source.s3.complete_multipart_upload(**name, MultipartUpload={"Parts": [part]})
        source.imported("--delete", f"s3://{bucket}")
        assert encryption(bucket, "a") == encryption(bucket, "b") == expected


def missing_key():
    stores.operate("kms", "create", "finance")
    create("keyed", ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
    stores.operate("bucket", "encrypt", "keyed", "--key", "finance")
    report = source.imported("s3://keyed", code=10)["keyed"]
    assert "default encryption" in report["differences"][0] and encryption("keyed", "a") == "AES256", report
    assert "`kvfs kms create NAME`" in report["differences"][0], report
    stores.operate("kms", "create", "finance", directory=".")
    source.imported("s3://keyed")
    here.s3.put_object(Bucket="keyed", Key="b")
    assert encryption("keyed", "b") == "finance"


def mirrors():
    create("mirrored", ServerSideEncryption="AES256")
    here.mirrored(source, "mirrored", "--allow-plaintext")
    assert encryption("mirrored", "a") is None
    here.mirrored(source, "mirrored")
    assert encryption("mirrored", "a") == "AES256"


def prefixes():
    """A prefix brings settings only to a bucket of its own."""
    create("own", PUBLIC)
    source.imported("--skip", "policy", "s3://own/a")
    source.imported("s3://own/a")
    assert is_public("own")

    create("shared", PUBLIC)
    here.s3.create_bucket(Bucket="shared")
    here.s3.put_object(Bucket="shared", Key="private")
    rules = [{"ID": "ours", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 9}}]
    here.s3.put_bucket_lifecycle_configuration(Bucket="shared", LifecycleConfiguration={"Rules": rules})
    assert "policy" in str(source.imported("--overwrite", "s3://shared/a")["shared"]["not_carried"])
    lock("shared")
    assert "--skip locks" in str(source.imported("--overwrite", "s3://shared/a", code=10)["shared"]["differences"])
    source.imported("--overwrite", "--skip", "settings,versions,locks", "s3://shared", code=10)
    assert not is_public("shared") and stores.refusal(here.s3.get_object_lock_configuration, Bucket="shared")
    assert here.s3.get_bucket_lifecycle_configuration(Bucket="shared")["Rules"] == rules


def lock(bucket):
    source.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    source.s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})


def surplus_copy_with_hold(bucket, *flags):
    """Imports an object with a legal hold, and then deletes it from the source."""
    source.s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    name = dict(Bucket=bucket, Key="a")
    version = source.s3.put_object(**name, Body=b"a", ObjectLockLegalHoldStatus="ON")["VersionId"]
    source.imported(*flags, f"s3://{bucket}")
    source.s3.put_object_legal_hold(**name, LegalHold={"Status": "OFF"})
    source.s3.delete_object(**name, VersionId=version)
    return name


def deny(bucket, *statements):
    common = {"Effect": "Deny", "Principal": "*", "Resource": f"arn:aws:s3:::{bucket}/*"}
    policy = {"Version": "2012-10-17", "Statement": [common | it for it in statements]}
    here.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))


def undeletable_copies():
    """A copy that an import does not delete keeps its legal hold."""
    for bucket in "retained", "denied", "tagged":
        name = surplus_copy_with_hold(bucket)
        if bucket == "tagged":
            here.s3.put_object_tagging(**name, Tagging={"TagSet": [{"Key": "by", "Value": "client"}]})
        if bucket == "retained":
            here.s3.put_object_retention(**name, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": "2090-01-01"})
        else:
            deny(bucket, {"Action": "s3:Delete*"})

        report = source.imported("--delete", "--yes", "--overwrite", "--skip", "settings", f"s3://{bucket}", code=10)[
            bucket
        ]
        assert "it stays in kvfs: " in str(report["differences"]), report
        assert here.s3.get_object_legal_hold(**name)["LegalHold"]["Status"] == "ON", bucket

    for bucket in "denied", "tagged":
        here.s3.delete_bucket_policy(Bucket=bucket)
    assert source.imported("--delete", "--yes", "s3://denied")["denied"]["deleted"] == 1
    # After the failed delete, the client's change still protects the copy.
    assert source.imported("--delete", "--yes", "s3://tagged", code=10)["tagged"]["deleted"] == 0
    assert source.imported("--delete", "--yes", "--overwrite", "s3://tagged")["tagged"]["deleted"] == 1


def hold_that_stays_lifted():
    """The report names a legal hold that the import has lifted, and could not set again."""
    name = surplus_copy_with_hold("lifted")
    sets_hold = {"StringEquals": {"s3:object-lock-legal-hold": "ON"}}
    deny("lifted", {"Action": "s3:Delete*"}, {"Action": "s3:PutObjectLegalHold", "Condition": sets_hold})
    report = source.imported("--delete", "--yes", "--skip", "settings", "s3://lifted", code=10)["lifted"]
    assert here.s3.get_object_legal_hold(**name)["LegalHold"]["Status"] == "OFF"
    assert "set the hold again" in str(report["not_carried"]), report


def hold_below_a_delete_marker():
    """Without versions, an import adds only a delete marker, so the hold of the copy stays."""
    name = surplus_copy_with_hold("marked", "--skip", "versions")
    version = here.s3.head_object(**name)["VersionId"]
    assert source.imported("--delete", "--yes", "--skip", "versions", "s3://marked")["marked"]["deleted"] == 1
    assert here.s3.get_object_legal_hold(**name, VersionId=version)["LegalHold"]["Status"] == "ON"


def failed_overwrite():
    """A client's change stays protected until an import has undone it."""
    source.s3.create_bucket(Bucket="extended", ObjectLockEnabledForBucket=True)
    name = dict(Bucket="extended", Key="a")
    source.s3.put_object(**name, Body=b"a")
    source.imported("s3://extended")
    here.s3.put_object_retention(**name, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": "2090-01-01"})
    source.imported("--overwrite", "s3://extended", code=10)
    report = source.imported("s3://extended", code=10)["extended"]
    assert "a client has changed it" in str(report["differences"]), report


def closed_source():
    create("closed", PUBLIC)
    source.imported("s3://closed")
    source.s3.delete_bucket_policy(Bucket="closed")
    source.s3.put_object(Bucket="closed", Key="secret")
    assert source.imported("s3://closed", code=10)["closed"]["copied"] == 0
    assert source.imported("--overwrite", "s3://closed")["closed"]["replaced"] == ["closed: its policy"]
    assert not is_public("closed")


def unreadable_policies() -> None:
    """Another account cannot read a policy, and must still not copy private objects into a public bucket."""
    key = json.loads(stores.operate("keys", "create", "partner", "--output", "json", directory="."))
    partner = stores.Store(here.url, key["id"], key["secret"])
    hidden = {"Effect": "Deny", "Action": "s3:GetBucketPolicyStatus", "Principal": {"AWS": "partner"}}
    for bucket, statements, copied, reason in (
        ("lent", [], 1, "--skip policy"),
        ("lent-public", [PUBLIC | {"Principal": "*"}], 0, "public in kvfs but not in the source"),
        ("lent-unknown", [hidden], 0, "s3:GetBucketPolicyStatus"),
    ):
        create(bucket)
        here.s3.create_bucket(Bucket=bucket)
        resources = {"Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]}
        statements = [{"Effect": "Allow", "Action": "s3:*", "Principal": {"AWS": "partner"}}, *statements]
        here.s3.put_bucket_policy(
            Bucket=bucket, Policy=json.dumps({"Statement": [it | resources for it in statements]})
        )
        assert stores.refusal(partner.s3.get_bucket_policy, Bucket=bucket) == "MethodNotAllowed"
        report = source.imported(f"s3://{bucket}", code=10, variables=source.variables() | partner.as_own())[bucket]
        assert report["copied"] == copied and reason in str(report["differences"]), report

    def as_partner(*arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [stores.KVFS, *arguments], env=os.environ | partner.as_own(), capture_output=True, text=True, check=False
        )

    refused = as_partner("bucket", "access", "lent", "--read", "public")
    assert refused.returncode == 4 and "Only the account that owns" in refused.stderr, refused
    explained = as_partner("why")
    assert "use a key of the account that owns the bucket" in explained.stdout, explained


def forged_stamp():
    create("forged")
    here.mirrored(source, "forged")
    here.s3.put_object(
        Bucket="forged", Key="a", Body=b"b", Metadata=here.s3.head_object(Bucket="forged", Key="a")["Metadata"]
    )
    assert here.mirrored(source, "forged", "--compare") == (1, {})


def similar_name():
    create("similar")
    source.s3.put_object(Bucket="similar", Key="d/.kvfs-mirror.x.failures")
    assert here.mirrored(source, "similar") == (2, {})


def mirror_notes():
    create("noted")
    lock("noted")
    command = [stores.KVFS, "mirror", "--once", "--from", f"{source.url}/noted", "--to", f"{here.url}/noted"]
    for follows in False, True:
        done = subprocess.run(
            command, env=here.variables() | source.as_own(), capture_output=True, text=True, check=True
        )
        assert done.stderr.count("no default retention") == 1 and ("pass --compare" in done.stdout) == follows, done


def left_behind():
    """Equal buckets are not a complete copy of a kvfs. This needs the empty stores."""
    create("limited")
    create("plain")
    for command in "kms create payroll", "bucket quota limited --objects 9", "bucket history limited --keep 1d":
        stores.operate(*command.split())
    key = json.loads(stores.operate("keys", "create", "guest", "--output", "json"))
    guest = stores.Store(source.url, key["id"], key["secret"])
    guest.s3.create_bucket(Bucket="theirs")
    ann = json.loads(
        stores.operate("user", "add", "ann", "--policy", "admin", "--policy", "operator", "--output", "json")
    )
    operator = stores.Store(source.url, ann["id"], ann["secret"])
    for flags in [], ["--compare", "--content"]:
        left = {name: report["not_carried"] for name, report in operator.imported(*flags, "s3://").items()}
        assert left["limited"] == ["limited: its quota", "limited: its history"] and not left["plain"], left
        assert all(
            part in str(left["(users)"])
            for part in ("users: ann", "payroll", "guest", "other accounts: theirs", key["id"])
        ), left
    assert "quota, history and snapshots, if any" in str(guest.imported("s3://theirs"))

    assert "no mirror" not in stores.operate("status", "--verbose")
    for bucket, others in ("plain", 2), ("limited", 1):
        here.s3.delete_object(Bucket=bucket, Key="a")
        here.mirrored(source, bucket)
        assert f"no mirror copies {others} of the 3 buckets" in stores.operate("status", "--verbose")


def refused_sign_in():
    sts = strict_store.start()
    sts.refuses = lambda *_: True
    with open("token", "w") as file:
        file.write("a.b.c")
    with open("config", "w") as file:
        file.write("[default]\ncredential_process = /bin/false\n")
    web = dict(
        AWS_ROLE_ARN="arn:aws:iam::123456789012:role/a",
        AWS_WEB_IDENTITY_TOKEN_FILE="token",
        AWS_ENDPOINT_URL_STS=sts.url,
    )
    others = {name: value for name, value in os.environ.items() if "ACCESS_KEY" not in name}
    for variables, cause in (web, "403"), (dict(AWS_CONFIG_FILE="config"), "process"):
        done = subprocess.run(
            sts.command("--path-style", "s3://any"), env=others | variables, capture_output=True, text=True, check=False
        )
        assert done.returncode == 1 and cause in done.stderr, done.stderr


with stores.kvfs() as source:
    left_behind()
    for check in (
        blocks,
        demanding_policies,
        missing_key,
        mirrors,
        prefixes,
        undeletable_copies,
        hold_that_stays_lifted,
        hold_below_a_delete_marker,
        failed_overwrite,
        closed_source,
        unreadable_policies,
        forged_stamp,
        similar_name,
        mirror_notes,
        refused_sign_in,
    ):
        check()
