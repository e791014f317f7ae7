"""One server, as a compose file for MinIO starts it, and as it grows out of `kvfs up`."""

import atexit
import json
import os
import subprocess
import urllib.error
import urllib.request

import boto3
import machines
from botocore.exceptions import ClientError
from machines import ROOT, Machine
from stores import KVFS, running, until

atexit.register(machines.end_all)


def http(machine, path, data=None, method=None, **headers):
    request = urllib.request.Request(
        f"http://{machine.place.s3}{path}",
        data,
        {name.replace("_", "-"): it for name, it in headers.items()},
        method=method,
    )
    try:
        with urllib.request.urlopen(request) as response:
            return response.status, response.read(), response.headers
    except urllib.error.HTTPError as error:
        return error.code, error.read(), error.headers


def is_refused(store):
    try:
        return not store.s3.list_buckets()
    except ClientError as error:
        return error.response["Error"]["Code"] == "InvalidAccessKeyId"


def has_default_password(machine):
    return any(finding["code"] == "default-password" for finding in machine.kvfs("doctor")["findings"])


with open("password", "w") as file:
    file.write("\ufeffminioadmin\r\n")
one = Machine("one", MINIO_ROOT_USER="minioadmin", MINIO_ROOT_PASSWORD_FILE=os.path.abspath("password"))
one.settings |= dict(KVFS_BUCKETS="uploads, assets:public", KVFS_CORS_ORIGINS="https://app.test:443/")
s3 = one.start().ready().store("minioadmin", "minioadmin").s3
for bucket in "uploads", "assets":
    s3.put_object(Bucket=bucket, Key="a", Body=b"hello")
assert [http(one, path)[0] for path in ["/assets/a", "/uploads/a", "/assets", "/minio/health/ready", "/metrics"]] == [
    200,
    403,
    403,
    200,
    401,
]
assert http(one, "/assets/a", origin="https://app.test")[2]["access-control-allow-origin"] == "https://app.test"
assert not http(one, "/assets/a", origin="https://other.test")[2]["access-control-allow-origin"]
session = json.loads(http(one, "/v1/session", b'{"id": "minioadmin", "secret": "minioadmin"}')[1])["session"]
assert http(one, "/v1/admin/servers", authorization=f"Bearer {session}")[0] == 200
assert http(one, "/v1/admin/servers")[0] == 401
until(
    lambda: (
        b"unprotected: no data is lost, but all data is on one disk"
        in subprocess.check_output([KVFS, "status"], cwd="one")
    )
)
one.kvfs("status", "--check", code=10)
assert has_default_password(one)

# The doctor also reads the trust policies of roles.
keys = dict(aws_access_key_id="minioadmin", aws_secret_access_key="minioadmin")
iam = boto3.client("iam", endpoint_url=f"http://{one.place.s3}", region_name="us-east-1", **keys)
statement = {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::admin:root"}, "Action": "sts:AssumeRole"}
statement["Condition"] = {"StringLike": {"aws:SourceIp": "::ffff:10.1.*"}}
iam.create_role(RoleName="office", AssumeRolePolicyDocument=json.dumps({"Statement": [statement]}))
notes = [finding["subject"] for finding in one.kvfs("doctor")["findings"] if finding["code"] == "address-as-text"]
assert notes == ["the trust policy of the role office in the account admin"], notes

# A new root key replaces the old one, and a new cluster secret keeps all keys.
generated = one.kvfs("cluster", "secret")["secret"]
one.stop()
one.settings = dict(ROOT, KVFS_CLUSTER_SECRET="another secret of the cluster", KVFS_OLD_CLUSTER_SECRET=generated)
one.settings["KVFS_DOMAIN"] = "rack-1"
assert one.start().ready().store().s3.get_object(Bucket="uploads", Key="a")["Body"].read() == b"hello"
until(lambda: is_refused(one.store("minioadmin", "minioadmin")))
assert not has_default_password(one)
one.until("a restart sets the domain", lambda it: {node["domain"] for node in it["nodes"]} == {"rack-1"}, "status")
other = one.kvfs("keys", "create", "admin")

# A user who takes the id of a removed root key is no administrator.
one.kvfs("keys", "remove", "root")
until(lambda: is_refused(one.store()))
one.kvfs("user", "add", "ann", "--read", "uploads", "--id", "root", "--secret-file", "../password")
session = json.loads(http(one, "/v1/session", b'{"id": "root", "secret": "minioadmin"}')[1])["session"]
assert [http(one, path, authorization=f"Bearer {session}")[0] for path in ["/uploads/a", "/v1/admin/servers"]] == [
    200,
    403,
]
one.stop()
one.settings = dict(
    KVFS_CLUSTER_SECRET="a third secret of the cluster", KVFS_OLD_CLUSTER_SECRET="another secret of the cluster"
)
one.start().ready().stop()
del one.settings["KVFS_OLD_CLUSTER_SECRET"]
until(one.start().ready().store(other["id"], other["secret"]).s3.list_buckets)
until(one.store("root", "minioadmin").s3.list_buckets)
one.stop()

# Without its metadata, it does not say that the store is empty.
os.rename("one/kvfs-data/meta", "meta")
one.start()
until(lambda: b"no server with its metadata" in http(one, "/readyz")[1])
one.stop()

for nth, (settings, named) in enumerate(
    [
        (dict(MINIO_ROOT_USER="a", MINIO_ROOT_PASSWORD="short"), "MINIO_ROOT_PASSWORD"),
        (dict(KVFS_ROOT_USER="a"), "KVFS_ROOT_PASSWORD"),
        (dict(KVFS_BUCKETS="a_b"), "KVFS_BUCKETS"),
        (dict(KVFS_JOIN="127.0.0.1:1"), "KVFS_CLUSTER_SECRET"),
        (dict(KVFS_ALLOW_SHARED_DISK="false"), "same file system"),
    ]
):
    assert named in Machine(f"wrong{nth}", 2, **settings).refusal(), settings
os.makedirs("old/disk0/.minio.sys")
advice = Machine("old", 1).refusal()
assert "disk0/.kvfs" in advice and "kvfs import --lazy" in advice and "--from-dir" not in advice, advice

grown = Machine("grown", **ROOT)
with running([KVFS, "up", "--addr", "127.0.0.1:0"], cwd="grown"):
    grown.kvfs("ready", "--wait", "60s")
    grown.kvfs("put", "../password", "demo/a")
secret = grown.start().ready().kvfs("cluster", "token")
assert grown.kvfs("cluster", "redundancy")["setting"] == "copies"
second = Machine("second", KVFS_JOIN=secret["join"], KVFS_CLUSTER_SECRET=secret["secret"]).start().ready()
assert b"minioadmin" in second.store().s3.get_object(Bucket="demo", Key="a")["Body"].read()
second.until(
    "a learner",
    lambda it: [(len(one["disks"]), bool(one["coordinator"])) for one in it] == [(3, True), (1, True)],
    "cluster",
    "list",
)
second.until_safe()

# Another cluster with the same secret stays apart, also while this one has no leader.
other = Machine("other", KVFS_CLUSTER_SECRET=secret["secret"], KVFS_BUCKETS="other", **ROOT).start().ready()
other.stop()
other.settings["KVFS_JOIN"] = second.place.cluster
assert "of another cluster" in other.refusal()
until(lambda: "another cluster" in second.log())
grown.stop()
second.kvfs("cluster", "list", code=5)
assert "kvfs server" in grown.kvfs("up", code=1)
print("one server works with the variables of MinIO, and grows out of `kvfs up`")
