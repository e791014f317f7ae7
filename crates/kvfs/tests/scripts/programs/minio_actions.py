"""Each action is allowed alone, and denied alone. Both stores must then allow the same requests."""

import datetime
import json
import os
import re
from pathlib import Path

from minio_tools import InPlace, admin, mc, policy, status, with_key

ACTIONS = """AbortMultipartUpload CreateBucket DeleteBucket DeleteBucketPolicy DeleteObject DeleteObjectTagging DeleteObjectVersion
    DeleteObjectVersionTagging GetBucketLocation GetBucketNotification GetBucketObjectLockConfiguration GetBucketPolicy GetBucketPolicyStatus
    GetBucketTagging GetBucketVersioning GetEncryptionConfiguration GetLifecycleConfiguration GetObject GetObjectAttributes GetObjectLegalHold
    GetObjectRetention GetObjectTagging GetObjectVersion GetObjectVersionAttributes GetObjectVersionTagging ListAllMyBuckets ListBucket
    ListBucketMultipartUploads ListBucketVersions ListMultipartUploadParts PutBucketNotification PutBucketObjectLockConfiguration PutBucketPolicy
    PutBucketTagging PutBucketVersioning PutLifecycleConfiguration PutObject PutObjectLegalHold PutObjectRetention PutObjectTagging
    PutObjectVersionTagging BypassGovernanceRetention""".split()
LATER = datetime.datetime(2090, 1, 1, tzinfo=datetime.timezone.utc)
TAGS = {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}}
RULES = {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "none"}, "Expiration": {"Days": 9}}]}
PUBLIC = policy("Allow s3:GetObject docs/none")
PUBLIC["Statement"][0]["Principal"] = {"AWS": ["*"]}

# The requests that the stores decide differently, by what the page says about them.
PAGE = Path(os.environ["MANUAL"], "operations/reference/compatibility-with-minio.md").read_text()
DIFFERENCES = {
    "a put with tags": r"(Allow PutObject|Deny PutObjectTagging): \w+ with tags is refused",
    "an action for versions alone": r"Allow \w+Version\w*: \w+ of a version is allowed|Deny \w+Version\w*: (\w+ of a version|list_object_versions) is refused",
    "access to versions": r"Allow (Get|Delete|Put)Object(Tagging)?: \w+ of a version is refused",
    "the attributes of a version": "Deny GetObject: get_object_attributes of a version is refused",
    "a `Deny` of `s3:ListBucket`": "Deny ListBucket: list_object_versions is refused",
    "the list of buckets": "(Allow GetBucketLocation|Deny ListAllMyBuckets): list_buckets is refused",
    "HeadBucket": "Allow GetBucketLocation: head_bucket is allowed",
    "ACLs": r"Allow GetBucketPolicy: get_\w+_acl is refused|Deny GetBucketPolicy: get_\w+_acl is allowed",
}


def requests(root, name):
    """Returns the operation and the arguments of each request, on objects that are new."""
    bucket, key = dict(Bucket="docs"), dict(Bucket="docs", Key=name)
    kept = dict(Bucket="docs", Key=f"{name}-kept")
    kept |= dict(
        VersionId=root.put_object(
            **kept, ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=LATER, ObjectLockLegalHoldStatus="OFF"
        )["VersionId"]
    )
    batch = dict(Key=name, VersionId=root.put_object(**key)["VersionId"])
    version = key | dict(VersionId=root.put_object(**key)["VersionId"])
    upload = key | dict(UploadId=root.create_multipart_upload(**key)["UploadId"])
    attributes = dict(ObjectAttributes=["ETag"])
    status(root.create_bucket, Bucket="old")
    status(root.delete_bucket, Bucket="new")
    reads = """head_bucket get_bucket_location list_objects_v2 list_object_versions list_multipart_uploads get_bucket_tagging get_bucket_versioning
        get_bucket_policy get_bucket_policy_status get_bucket_encryption get_bucket_lifecycle_configuration get_bucket_notification_configuration
        get_object_lock_configuration get_bucket_acl""".split()
    of_objects = dict(
        get_object={},
        head_object={},
        get_object_attributes=attributes,
        get_object_tagging={},
        put_object_tagging=TAGS,
        delete_object_tagging={},
    )
    return [
        ("list_buckets", {}),
        *((it, bucket) for it in reads),
        *((it, key | more) for it, more in of_objects.items()),
        *((f"{it} of a version", version | more) for it, more in of_objects.items()),
        ("get_object_acl", key),
        ("get_object_retention", kept),
        ("get_object_legal_hold", kept),
        ("put_object_legal_hold", kept | dict(LegalHold={"Status": "OFF"})),
        ("put_object_retention", kept | dict(Retention=dict(Mode="GOVERNANCE", RetainUntilDate=LATER))),
        ("copy_object", dict(Bucket="docs", Key="copy", CopySource=key)),
        ("copy_object of a version", dict(Bucket="docs", Key="copy", CopySource=version)),
        ("put_object", key),
        ("put_object with tags", key | dict(Tagging="a=b")),
        ("put_object with a retention", key | dict(ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=LATER)),
        ("create_multipart_upload", key),
        ("create_multipart_upload with tags", key | dict(Tagging="a=b")),
        ("upload_part", upload | dict(PartNumber=1)),
        ("list_parts", upload),
        ("abort_multipart_upload", upload),
        ("delete_object", key),
        ("delete_object of a version", version),
        ("delete_object with a retention", kept | dict(BypassGovernanceRetention=True)),
        ("delete_objects", bucket | dict(Delete={"Objects": [{"Key": name}]})),
        ("delete_objects of a version", bucket | dict(Delete={"Objects": [batch]})),
        ("put_bucket_tagging", bucket | TAGS),
        ("put_bucket_versioning", bucket | dict(VersioningConfiguration={"Status": "Enabled"})),
        ("put_bucket_lifecycle_configuration", bucket | dict(LifecycleConfiguration=RULES)),
        ("put_bucket_notification_configuration", bucket | dict(NotificationConfiguration={})),
        ("put_bucket_policy", bucket | dict(Policy=json.dumps(PUBLIC))),
        ("delete_bucket_policy", bucket),
        ("create_bucket", dict(Bucket="new")),
        ("delete_bucket", dict(Bucket="old")),
    ]


def is_allowed(s3, request, arguments):
    """A missing setting counts as allowed. MinIO refuses the bypass of a retention with 400."""
    call = getattr(s3, request.split()[0])
    if request.startswith("delete_objects"):
        return status(call, **arguments) == 200 and not call(**arguments).get("Errors")
    return status(call, **arguments) not in (400, 403)


def decisions(store):
    store.s3.create_bucket(Bucket="docs", ObjectLockEnabledForBucket=True)
    assert admin(store, "PUT add-canned-policy?name=own", json.dumps(policy("Allow s3:* *")).encode())[0] == 200
    mc(store, "admin user add s ann secret-of-ann")
    mc(store, "admin policy attach s own --user ann")
    s3, table = with_key(store, "ann").s3, {}
    for action in ACTIONS:
        for effect, others in ("Allow", []), ("Deny", ["Allow s3:* *"]):
            document = json.dumps(policy(f"{effect} s3:{action} *", *others))
            assert admin(store, "PUT add-canned-policy?name=own", document.encode())[0] == 200, document
            for request, arguments in requests(store.s3, effect + action):
                table[f"{effect} {action}: {request}"] = is_allowed(s3, request, arguments)
    return table


with InPlace("real", os.environ["MINIO"]) as real, InPlace("kvfs") as kvfs:
    theirs, ours = decisions(real.ready()), decisions(kvfs.ready())
differing = [f"{it} is {'allowed' if ours[it] else 'refused'}" for it in theirs if theirs[it] != ours[it]]
for text, pattern in DIFFERENCES.items():
    assert text in PAGE and any(re.fullmatch(pattern, it) for it in differing), text
unnamed = [it for it in differing if not any(re.fullmatch(pattern, it) for pattern in DIFFERENCES.values())]
assert not unnamed, "\n".join(unnamed)
print(f"{len(ours)} requests, {sum(ours.values())} allowed; {len(differing)} differ, as the page says")
