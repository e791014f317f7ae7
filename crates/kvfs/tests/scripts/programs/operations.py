"""A bucket with every setting, and one request for each operation that the store supports."""

import contextlib
import datetime
import itertools
import json
import os
import pathlib
import re

from botocore.exceptions import ClientError

PAST = datetime.datetime(2001, 1, 1, tzinfo=datetime.timezone.utc)
FUTURE = PAST.replace(year=2090)
TAGS = {"TagSet": [{"Key": "team", "Value": "web"}]}
TAG = TAGS["TagSet"][0]
CORS = dict(
    ID="site",
    AllowedHeaders=["*"],
    AllowedMethods=["GET"],
    AllowedOrigins=["*"],
    ExposeHeaders=["ETag"],
    MaxAgeSeconds=9,
)
SIZES = dict(ObjectSizeGreaterThan=1, ObjectSizeLessThan=99)
OLD = dict(NoncurrentDays=9, NewerNoncurrentVersions=2)
RULES = [
    dict(
        ID="all",
        Filter={"Prefix": ""},
        Expiration={"Days": 9},
        NoncurrentVersionExpiration=OLD,
        AbortIncompleteMultipartUpload={"DaysAfterInitiation": 9},
    ),
    dict(ID="and", Filter={"And": dict(Prefix="x", Tags=[TAG], **SIZES)}, Expiration={"Date": FUTURE}),
    dict(ID="tag", Filter={"Tag": TAG}, Expiration={"Days": 99}),
    dict(ID="old", Prefix="x", Expiration={"ExpiredObjectDeleteMarker": True}),
    *(dict(ID=name, Filter={name: size}, Expiration={"Days": 99}) for name, size in SIZES.items()),
]
RULES = [dict(rule, Status="Enabled") for rule in RULES]
BLOCK = dict(BlockPublicAcls=False, IgnorePublicAcls=False, BlockPublicPolicy=False, RestrictPublicBuckets=False)
OWNERSHIP = {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}
HEADERS = dict(
    CacheControl="no-cache",
    ContentDisposition="inline",
    ContentEncoding="br",
    ContentLanguage="de",
    ContentType="a/b",
    Expires=FUTURE,
)
ENCRYPTION = {
    "Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "default"}}]
}
QUEUE = dict(
    Id="a",
    QueueArn="arn:kvfs:sqs:::hook",
    Events=["s3:ObjectAcl:Put"],
    Filter={"Key": {"FilterRules": [{"Name": "prefix", "Value": "a"}]}},
)
ROUTES = [
    dict(
        Condition=dict(KeyPrefixEquals="old/", HttpErrorCodeReturnedEquals="404"),
        Redirect=dict(ReplaceKeyPrefixWith="new/"),
    ),
    dict(Redirect=dict(HostName="example.com", Protocol="https", HttpRedirectCode="302", ReplaceKeyWith="moved")),
]
WEBSITE = dict(IndexDocument={"Suffix": "index.html"}, ErrorDocument={"Key": "404.html"}, RoutingRules=ROUTES)
ON = {"Status": "Enabled"}
DESTINATION = dict(
    Bucket="arn:aws:s3:::site",
    StorageClass="STANDARD",
    Account="123456789012",
    AccessControlTranslation={"Owner": "Destination"},
    Metrics=dict(ON, EventThreshold={"Minutes": 15}),
    ReplicationTime=dict(ON, Time={"Minutes": 15}),
)
CRITERIA = dict(ReplicaModifications=dict(ON), SseKmsEncryptedObjects=dict(ON))
REPLICATION = dict(
    Role="unused",
    Rules=[
        dict(
            ON,
            ID="new",
            Priority=1,
            Filter={"Prefix": "a"},
            Destination=DESTINATION,
            DeleteMarkerReplication=dict(ON),
            ExistingObjectReplication=dict(ON),
            SourceSelectionCriteria=CRITERIA,
        ),
        dict(ON, ID="old", Prefix="b", Destination={"Bucket": "arn:aws:s3:::other-site"}),
    ],
)
NUMBERS = itertools.count()


def supported():
    """Returns the names of the operations in the manual."""
    manual = (pathlib.Path(os.environ["MANUAL"]) / "s3.md").read_text()
    names = re.findall(r"^\| `[A-Z]+ /[^|]*\| (\w+) \|", manual, re.M)
    unknown_to_boto3 = {
        "PostObject",
        "PutObjectSource",
        "GetReplicaTarget",
        "PutReplicas",
        "ListChanges",
        "MoveMirror",
        "RevertChanges",
    }
    unknown_to_boto3 |= {"ListenBucketNotification", "GetBucketReplicationStatus", "ResetBucketReplication"}
    unknown_to_boto3 |= {"GetBucketReplicationMetrics", "GetBucketReplicationResetStatus"}
    unknown_to_boto3 |= {"CheckBucketReplication", "PairBucket", "RunPlan"}
    unknown_to_boto3 |= {"AdoptOriginals", "BeginMove", "GetVerdicts", "PutRemoteObject"}
    return sorted({*names, "CopyObject", "UploadPartCopy"} - unknown_to_boto3)


def lock(**period):
    return {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", **period}}}


def policy(bucket):
    statement = dict(
        Effect="Allow", Principal={"AWS": ["*"]}, Action=["s3:GetObject"], Resource=[f"arn:aws:s3:::{bucket}/open/*"]
    )
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


class Fixture:
    """A new bucket with what `operation` works on. `request` has the arguments of a plain call."""

    def __init__(self, s3, operation):
        self.s3, self.name = s3, f"fixture-{next(NUMBERS):05}"
        self.bucket = bucket = {"Bucket": self.name}
        self.request = dict(bucket)
        members = getattr(s3.meta.service_model.operation_model(operation).input_shape, "members", {})
        if operation == "CreateBucket":
            return
        s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True)
        if operation == "ListBuckets":
            self.request = {}
        elif "Key" in members or operation.startswith("List") or operation == "DeleteObjects":
            self.add_objects(operation, members)
        else:
            self.add_setting(operation)

    def add_setting(self, operation):
        acl = {
            "Owner": {"ID": "admin"},
            "Grants": [{"Grantee": {"Type": "CanonicalUser", "ID": "admin"}, "Permission": "READ"}],
        }
        settings = {
            "Acl": ("put_bucket_acl", {"AccessControlPolicy": acl}),
            "Cors": ("put_bucket_cors", {"CORSConfiguration": {"CORSRules": [CORS]}}),
            "Encryption": ("put_bucket_encryption", {"ServerSideEncryptionConfiguration": ENCRYPTION}),
            "Lifecycle": ("put_bucket_lifecycle_configuration", {"LifecycleConfiguration": {"Rules": RULES}}),
            "Notification": (
                "put_bucket_notification_configuration",
                {"NotificationConfiguration": {"QueueConfigurations": [QUEUE]}},
            ),
            "ObjectLock": ("put_object_lock_configuration", {"ObjectLockConfiguration": lock(Days=1)}),
            "Ownership": ("put_bucket_ownership_controls", {"OwnershipControls": OWNERSHIP}),
            "Policy": ("put_bucket_policy", {"Policy": policy(self.name)}),
            "PublicAccess": ("put_public_access_block", {"PublicAccessBlockConfiguration": BLOCK}),
            "Replication": ("put_bucket_replication", {"ReplicationConfiguration": REPLICATION}),
            "Tagging": ("put_bucket_tagging", {"Tagging": TAGS}),
            "Versioning": ("put_bucket_versioning", {"VersioningConfiguration": {"Status": "Enabled"}}),
            "Website": ("put_bucket_website", {"WebsiteConfiguration": WEBSITE}),
        }
        for word, (method, arguments) in settings.items():
            if word in operation and operation.startswith("Put"):
                self.request.update(arguments)
            elif word in operation:
                # Another store may lack the setting. Then its answer to the operation differs.
                with contextlib.suppress(ClientError):
                    getattr(self.s3, method)(**self.bucket, **arguments)

    def add_objects(self, operation, members):
        s3, bucket = self.s3, self.bucket
        self.key = key = dict(bucket, Key="a")
        s3.put_bucket_lifecycle_configuration(**bucket, LifecycleConfiguration={"Rules": RULES[:1]})
        retained = dict(ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=FUTURE)
        self.old_version = s3.put_object(
            **key, Body=b"old", **retained, ObjectLockLegalHoldStatus="OFF", ACL="authenticated-read"
        )["VersionId"]
        retained["ObjectLockRetainUntilDate"] = FUTURE.replace(month=2)
        attributes = dict(HEADERS, Metadata={"color": "red"}, Tagging="team=web", StorageClass="REDUCED_REDUNDANCY")
        upload, part = self.begin(dict(key, **attributes, ObjectLockLegalHoldStatus="ON", **retained))
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        if "Key" in members:
            self.request = dict(key)
        if operation.startswith("List") and "Key" not in members:
            for name in ("b", "c/d", "e"):
                s3.put_object(**bucket, Key=name, Body=b"x")
                s3.create_multipart_upload(**bucket, Key=name, ChecksumAlgorithm="CRC32")
            s3.delete_object(**bucket, Key="e")
        if "UploadId" in members:
            self.request, part = self.begin(key)
            s3.upload_part(**self.request, PartNumber=2, Body=b"second", ChecksumAlgorithm="CRC32")

        source = {"CopySource": f"{self.name}/a"}
        self.request.update(
            {
                "CompleteMultipartUpload": {"MultipartUpload": {"Parts": [part]}},
                "CopyObject": {**source, "Key": "copy"},
                "DeleteObjects": {"Delete": {"Objects": [{"Key": "a"}]}},
                "GetObjectAttributes": {
                    "ObjectAttributes": ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]
                },
                "PutObject": {"Body": b"new"},
                "PutObjectAcl": {
                    "AccessControlPolicy": {
                        "Owner": {"ID": "admin"},
                        "Grants": [{"Grantee": {"Type": "CanonicalUser", "ID": "admin"}, "Permission": "READ"}],
                    }
                },
                "PutObjectLegalHold": {"LegalHold": {"Status": "OFF"}},
                "PutObjectRetention": {
                    "Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": FUTURE.replace(year=2091)}
                },
                "PutObjectTagging": {"Tagging": {"TagSet": [{"Key": "new", "Value": "tag"}]}},
                "UploadPart": {"PartNumber": 3, "Body": b"third"},
                "UploadPartCopy": {**source, "PartNumber": 3},
            }.get(operation, {})
        )

    def begin(self, arguments):
        upload = dict(
            self.key, UploadId=self.s3.create_multipart_upload(**arguments, ChecksumAlgorithm="CRC32")["UploadId"]
        )
        part = self.s3.upload_part(**upload, PartNumber=1, Body=b"hello", ChecksumAlgorithm="CRC32")
        return upload, {"PartNumber": 1, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]}


def call(s3, operation, arguments):
    """Returns the response without what describes the exchange, or the status and code of an error."""
    method = next(name for name, it in s3.meta.method_to_api_mapping.items() if it == operation)
    try:
        response = getattr(s3, method)(**arguments)
    except ClientError as error:
        return {"Refused": f"{error.response['ResponseMetadata']['HTTPStatusCode']} {error.response['Error']['Code']}"}
    del response["ResponseMetadata"]
    if "Body" in response:
        response["Body"] = response["Body"].read()
    return response


def leaves(value, path=""):
    """Returns the paths of all members in a response, such as `Contents.Owner.ID`."""
    if isinstance(value, list):
        return {leaf for item in value for leaf in leaves(item, path)}
    if isinstance(value, dict) and not path.endswith("Metadata"):
        return {leaf for name, item in value.items() for leaf in leaves(item, f"{path}.{name}".lstrip("."))}
    return {path}
