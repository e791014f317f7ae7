"""Replicates and mirrors to mocks that refuse, throttle, lose or re-encode requests as other stores do. The arguments name the parts to run."""

import collections
import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import strict_store
from stores import KVFS, Store, free_address, start_server, until

MIB = 1 << 20


def run(*arguments, code=0):
    done = subprocess.run(
        [KVFS, *arguments], env=os.environ | source.as_own(), capture_output=True, text=True, check=False
    )
    assert done.returncode == code, f"{arguments}: exit code {done.returncode}, not {code}\n{done.stdout}{done.stderr}"
    return done.stdout + (done.stderr if code else "")


def create(bucket, *rules):
    """Creates a bucket, and registers a new mock with these rules as the target of the same name."""
    source.s3.create_bucket(Bucket=bucket)
    source.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    target = strict_store.start(*rules)
    target.objects = target.buckets.setdefault(bucket, {})
    add_target(bucket, target)
    return target


def add_target(bucket, target, *options, code=0):
    return run("target", "add", bucket, f"s3+{target.url}/{bucket}", "--key-file", "key", *options, code=code)


def rule(bucket, *options):
    return json.loads(run("bucket", "replicate", bucket, "--output", "json", *options))["rules"][0]


def replicate(bucket, *options):
    return rule(bucket, "--to", bucket, "--wait", "2m", *options)


def failure(bucket):
    return until(lambda: rule(bucket)["failures"])[0]["reason"]


def put(bucket, key, body=b"old", **options):
    source.s3.put_object(Bucket=bucket, Key=key, Body=body, **options)


def put_in_parts(bucket, key):
    """Writes an object of two parts, and returns its content."""
    bodies = [os.urandom(5 * MIB), b"end"]
    name = dict(Bucket=bucket, Key=key)
    name["UploadId"] = source.s3.create_multipart_upload(**name)["UploadId"]
    parts = [
        {"PartNumber": nth, "ETag": source.s3.upload_part(**name, PartNumber=nth, Body=body)["ETag"]}
        for nth, body in enumerate(bodies, 1)
    ]
    source.s3.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})
    return b"".join(bodies)


def add_name(request, **_):
    """boto3 refuses metadata that is not ASCII, so it is added after the check of the parameters."""
    if request.url.endswith("/named"):
        request.headers["x-amz-meta-name"] = "Müller"


def unknown_parameters():
    target = create("to-r2", "known parameters", "no tags")
    parameters = set()
    target.fault = lambda _method, _key, query: parameters.update(query)
    put("to-r2", "k")
    assert replicate("to-r2")["has_versions"] is False
    assert target.objects["k"].body == b"old" and "kvfs-replicas" not in parameters, parameters

    put("to-r2", "tagged", Tagging="a=b")
    assert "--no-tags" in failure("to-r2")
    replicate("to-r2", "--no-tags")
    assert target.objects["tagged"].tags == []

    # The rule keeps the option when a later command does not name it.
    put("to-r2", "later", Tagging="a=b")
    assert replicate("to-r2")["failed"] == 0

    # Once the option is off, the rule sends the tags that it has left out.
    target.rules.remove("no tags")
    rule("to-r2", "--to", "to-r2", "--no-tags=false")
    # An idle rule would notice the change only within a minute.
    put("to-r2", "later")
    until(lambda: target.objects["tagged"].tags == [("a", "b")])


def throttling():
    target = create("throttled")
    attempts = collections.defaultdict(list)

    def fault(method, _key, query):
        if method != "PUT" or "partNumber" not in query:
            return None
        times = attempts[query["partNumber"]]
        times.append(time.monotonic())
        return (503, "SlowDown", {"retry-after": "1"}) if query["partNumber"] == "2" and len(times) <= 3 else None

    target.fault = fault
    content = put_in_parts("throttled", "k")
    replicate("throttled")
    assert target.objects["k"].body == content
    assert len(attempts["1"]) == 1 and attempts["2"][3] - attempts["2"][0] >= 3, attempts


def outage():
    target = create("outage")
    parts, completions = [], []

    def fault(method, key, query):
        if "partNumber" in query:
            parts.append(key)
        is_completion = method == "POST" and "uploadId" in query
        return (500, "InternalError") if is_completion and key not in completions else None

    target.fault = fault
    content = put_in_parts("outage", "continued")
    put_in_parts("outage", "deleted")
    rule("outage", "--to", "outage", "--delete-versions")
    until(lambda: rule("outage")["failed"] == 2)
    kept = set(target.uploads)
    source.s3.delete_object(Bucket="outage", Key="deleted")
    completions.append("continued")
    rule("outage", "--wait", "2m")
    assert target.objects["continued"].body == content and parts.count("continued") == 2, parts
    # The mock remembers a completed upload, and forgets an aborted one.
    assert len(kept) == 2 and len(target.uploads) == 1 and set(target.uploads) < kept

    # A single run has no later attempt, so it leaves no upload behind.
    put_in_parts("outage", "refused")
    other = strict_store.start()
    other.fault = lambda _method, key, query: (
        (507, "XMinioStorageFull") if key == "refused" and "partNumber" in query else None
    )
    assert "is full" in other.mirrored(source, "outage", code=10)[1]["refused"]
    assert all(upload.body for upload in other.uploads.values())


def metadata_and_permissions():
    target = create("to-aws", "encoded words")
    target.fault = lambda _method, _key, query: (403, "AccessDenied") if "tagging" in query else None
    put("to-aws", "named")
    replicate("to-aws")
    assert target.objects["named"].headers["x-amz-meta-name"].startswith("=?UTF-8?B?")
    put("to-aws", "named")
    rule("to-aws", "--wait", "2m")
    assert target.mirrored(source, "to-aws", "--compare") == (0, {})

    put("to-aws", "tagged", Tagging="a=b")
    assert "s3:GetObjectTagging" in failure("to-aws")


def false_success():
    target = create("lost", "kms")
    put("lost", "k")
    replicate("lost")
    target.fault = lambda method, key, _query: (200, "InternalError") if (method, key) == ("PUT", "k") else None
    put("lost", "k", b"new")
    assert "InternalError" in failure("lost")
    assert source.s3.head_object(Bucket="lost", Key="k")["ReplicationStatus"] == "FAILED"
    target.fault = lambda *_: None
    rule("lost", "--wait", "2m")
    assert target.objects["k"].body == b"new"


def forgotten_overwrite():
    class Forgetful(dict):
        def __setitem__(self, key, value):
            if key != "k":
                super().__setitem__(key, value)

    target = create("forgotten")
    put("forgotten", "k")
    target.mirrored(source, "forgotten")
    target.buckets["forgotten"] = Forgetful(target.objects)
    put("forgotten", "k", b"new")
    assert "did not keep" in target.mirrored(source, "forgotten", code=10)[1]["k"]
    # Without the stamp of the earlier copy, its ETag still shows the loss.
    del target.objects["k"].headers["x-amz-meta-kvfs-mirror"]
    assert "did not keep" in target.mirrored(source, "forgotten", code=10)[1]["k"]


def full_target():
    target = create("full")
    put("full", "old")
    replicate("full", "--delete-versions")
    refused = []

    def fault(method, key, _query):
        if method != "PUT":
            return None
        refused.append(key)
        return (507, "XMinioStorageFull") if "old" in target.objects else None

    target.fault = fault
    put("full", "first")
    assert f"the target at {target.url.removeprefix('http://')} is full" in until(lambda: rule("full")["problem"])
    for nth in range(5):
        put("full", f"later-{nth}", b"longer")
    until(lambda: rule("full")["failed"] == 6)
    assert set(refused) == {"first"}, refused

    source.s3.delete_object(Bucket="full", Key="old")
    rule("full", "--wait", "2m")
    assert len(target.objects) == 6


def bandwidth():
    target = create("limited")
    assert "at least 16 KiB/s" in add_target("limited", target, "--bandwidth", "1KiB", code=2)
    assert "at most 256 KiB/s" in add_target("limited", target, "--bandwidth", "256KiB/s")
    for nth in range(4):
        put("limited", str(nth), os.urandom(256 << 10))
    begun = time.monotonic()
    replicate("limited")
    assert time.monotonic() - begun > 3.5 and len(target.objects) == 4
    assert "at most" not in add_target("limited", target, "--bandwidth", "none")


def expiry():
    """The delete of a client reaches a target with versioning, but the deletes of a lifecycle rule do not."""
    target = create("expiring", "versioning")
    for key in ("deleted", "expired"):
        put("expiring", key)
    replicate("expiring")
    source.s3.delete_object(Bucket="expiring", Key="deleted")
    run("bucket", "lifecycle", "expiring", "--expire", "1", "--old-versions", "1")
    until(lambda: not {"Versions", "DeleteMarkers"} & source.s3.list_object_versions(Bucket="expiring").keys())
    replicate("expiring", "--resync")
    assert list(target.objects) == ["expired"], target.objects


address, secret = free_address(), "the-secret-of-the-source"
command = [KVFS, "server", "--address", address, "--cluster-addr", free_address(), "--data-dir", "source"]
start_server(
    command,
    "source.log",
    env=os.environ | {"KVFS_ROOT_USER": "source", "KVFS_ROOT_PASSWORD": secret, "KVFS_S3_DAY": "2s"},
)
source = Store(f"http://{address}", "source", secret).wait()
source.s3.meta.events.register("before-sign.s3.PutObject", add_name)
Path("key").write_text("strict:strict-secret")

# Most parts wait for the pauses of a rule, so they run at the same time.
PARTS = [
    unknown_parameters,
    throttling,
    outage,
    metadata_and_permissions,
    false_success,
    forgotten_overwrite,
    full_target,
    bandwidth,
    expiry,
]
with ThreadPoolExecutor(len(PARTS)) as pool:
    results = {part.__name__: pool.submit(part) for part in PARTS if part.__name__ in sys.argv or len(sys.argv) == 1}
for name, result in results.items():
    print(f"{name}: {result.exception() or 'passed'!r}", flush=True)
for result in results.values():
    result.result()
