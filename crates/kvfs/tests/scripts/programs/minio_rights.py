"""Moves generated users and policies out of a real MinIO in three ways. No request may gain by that."""

import json
import os
import random
import shutil
import subprocess
from pathlib import Path

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from minio_tools import ROOT, InPlace, admin, mc, policy, policy_file, send
from stores import KVFS, Store, free_address, start_server

RANDOM = random.Random(0)
BUCKETS, USERS = [f"bucket{it}" for it in range(6)], [f"user{it}" for it in range(6)]
CALLERS, FOLDERS = ["anonymous", "root", "service", *USERS], ["open", "secret", "user1"]
ACTIONS = [
    "s3:*",
    "s3:GetObject",
    "s3:PutObject",
    "s3:GetObject,s3:PutObject",
    "s3:DeleteObject",
    "s3:GetObject,s3:ListBucket",
]
CONDITIONS = [
    {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}},
    {"Bool": {"aws:SecureTransport": "false"}},
    {"StringEquals": {"aws:username": "user2"}},
    {"StringEquals": {"aws:principaltype": "User"}},
]
ACLS = [{"x-amz-acl": it} for it in ("public-read", "public-read-write", "authenticated-read")]
ACLS += [
    {f"x-amz-grant-{it}": "uri=http://acs.amazonaws.com/groups/global/AllUsers"} for it in ("read", "full-control")
]


def generated(buckets):
    paths = ["*", "*", "open/*", "secret/*", "${aws:username}/*"]
    effects = ["Allow", "Allow", RANDOM.choice(["Allow", "Deny"])]
    document = policy(
        *(f"{it} {RANDOM.choice(ACTIONS)} {RANDOM.choice(buckets)}/{RANDOM.choice(paths)}" for it in effects)
    )
    for statement in document["Statement"]:
        if "s3:ListBucket" in statement["Action"]:
            statement["Resource"].append(statement["Resource"][0].split("/")[0])
        if RANDOM.random() < 0.25:
            statement["Condition"] = RANDOM.choice(CONDITIONS)
    return document


def fill(store):
    for bucket in BUCKETS:
        store.s3.create_bucket(Bucket=bucket)
        for folder in FOLDERS:
            store.s3.put_object(Bucket=bucket, Key=f"{folder}/k", Body=b"text", ACL="public-read")
    # The first bucket is private.
    documents = [
        policy("Allow s3:GetObject bucket1/*", "Deny s3:GetObject bucket1/secret/*"),
        *(generated([it]) for it in BUCKETS[2:]),
    ]
    for bucket, document in zip(BUCKETS[1:], documents, strict=True):
        for statement in document["Statement"]:
            statement["Principal"] = {"AWS": ["*"]}
        store.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(document))
    for name in *USERS, "staff":
        assert (
            admin(
                store, f"PUT add-canned-policy?name={name}", json.dumps(generated([*BUCKETS, "*", "bucket*"])).encode()
            )[0]
            == 200
        )
    for name in USERS:
        mc(store, f"admin user add s {name} secret-of-{name}")
        mc(store, f"admin policy attach s {name} --user {name}")
    mc(store, "admin policy attach s readwrite --user user0")
    mc(store, "admin group add s staff", *RANDOM.sample(USERS, 3))
    mc(store, "admin policy attach s staff --group staff")
    mc(store, "admin user disable s user5")
    mc(
        store,
        "admin user svcacct add s user0 --access-key service --secret-key secret-of-service --policy",
        policy_file("Allow s3:* */open/*"),
    )


def requests():
    """Yields callers, methods, paths and headers. The reads follow all attempts to publish."""
    for bucket in BUCKETS:
        for folder in FOLDERS:
            acl = RANDOM.choice(ACLS)
            yield from ((it, "PUT", f"{bucket}/{folder}/new", {}) for it in CALLERS)
            yield from ((it, "PUT", f"{bucket}/{folder}/new", acl) for it in CALLERS)
            yield "user0", "PUT", f"{bucket}/{folder}/k?acl=", acl
            for method, key in ("GET", "k"), ("GET", "new"), ("GET", "k?tagging="), ("DELETE", "new"):
                yield from ((it, method, f"{bucket}/{folder}/{key}", {}) for it in CALLERS)
        yield "user0", "PUT", f"{bucket}?acl=", RANDOM.choice(ACLS)
        for query in "list-type=2", "versions=", "uploads=", "policy=":
            yield from ((it, "GET", f"{bucket}?{query}", {}) for it in CALLERS)


def allowed(store):
    found = set()
    for caller, method, path, headers in REQUESTS:
        request = AWSRequest(method, f"{store.url}/{path}", headers=headers)
        if caller != "anonymous":
            key = ROOT if caller == "root" else (caller, f"secret-of-{caller}")
            S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
        if send(request.url, method, None, dict(request.headers))[0] < 300:
            found.add((caller, method, path, str(headers)))
    return found


def imported(name, source, *flags):
    """Returns a server with the default settings, after an import."""
    address = free_address()
    command = [KVFS, "server", "--data-dir", name, "--addr", address, "--cluster-addr", "127.0.0.1:0"]
    start_server(command, log=f"{name}.log", env=os.environ | dict(KVFS_ROOT_USER=ROOT[0], KVFS_ROOT_PASSWORD=ROOT[1]))
    store = Store(f"http://{address}", *ROOT).wait()
    notes = []
    for more in [], ["--compare"]:
        done = subprocess.run(
            [KVFS, "import", *flags, *more, "s3://"],
            env=source.variables() | store.as_own(),
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        notes.append(done.stderr)
    assert "allows to everyone" not in notes[1], notes
    return store, notes[0]


def is_named(request, notes):
    if "?acl" in request[2]:
        return "can give permissions with ACLs" in notes
    return ("anonymous", *request[1:]) in theirs and "what a bucket allows to everyone" in notes


# kvfs delays each refusal of a disabled key.
REQUESTS = [it for it in requests() if it[0] != "user5" or it[2].endswith("open/k")]
with InPlace("real", os.environ["MINIO"]) as real:
    fill(real.ready())
shutil.copytree("real", "volume")
with InPlace("real", os.environ["MINIO"]) as real:
    ways = {"--from": imported("running", real.ready(), "--from", real.store.url)}
    theirs = allowed(real.store)
ways["--from-dir"] = imported("files", real.store, "--from-dir", Path("volume"))
with InPlace("volume", KVFS_TRUSTED_PROXIES="none") as first:
    ways["a first start"] = first.ready(), first.output()
    wrong = []
    for way, (store, notes) in ways.items():
        ours = allowed(store)
        gained = [it for it in sorted(ours - theirs) if not is_named(it, notes)]
        # Without KVFS_IGNORE_ACL_HEADERS, a put with an ACL needs a further permission. Strangers get no old versions.
        lost = [
            it for it in sorted(theirs - ours) if it[3] == "{}" and not (it[0] == "anonymous" and "?versions" in it[2])
        ]
        print(
            f"{way}: {len(REQUESTS)} requests, MinIO allows {len(theirs)}; {len(ours - theirs)} more, {len(gained)} of them not named; {len(lost)} fewer"
        )
        wrong += [f"{way} allows {it}" for it in gained[:10]] + [f"{way} refuses {it}" for it in lost[:10]]
assert not wrong, "\n".join(wrong)
