"""Follows the manual's steps for an import, while a client writes and the import is killed."""

import contextlib
import datetime
import json
import os
import random
import re
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import stores
from botocore.exceptions import ClientError
from stores import KVFS, Store, compare, running, until

KIND = sys.argv[1]
KEYS = [f"k{nth:04}" for nth in range(60 if KIND == "kvfs" else 400)]
KILLS = 2 if KIND == "kvfs" else 5
# Garage has no versions, tags, locks or policies.
IS_FULL = KIND != "garage"
BUCKETS = {"plain": False, "locked": True} if IS_FULL else {"plain": False}
ODD_KEYS = ["a b/ü+%20&=\U0001f600", "folder/", "q?x#y", "tab\there", " "]
RULE = {"ID": "a", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 7}}
here = stores.here()


def date(days):
    return datetime.datetime(2090, 1, 1, tzinfo=datetime.timezone.utc) + datetime.timedelta(days)


def put(s3, bucket, key, dice, **more):
    if IS_FULL and dice.random() < 0.3:
        more["Tagging"] = f"color=light%20blue&n={dice.randrange(99)}"
    # Equal contents differ only in their metadata.
    body = b"" if key.endswith("/") else dice.choice([b"same", dice.randbytes(dice.randrange(9000))])
    s3.put_object(
        Bucket=bucket, Key=key, Body=body, ContentType="text/x-sample", Metadata={"n": str(dice.random())}, **more
    )


def fill(s3):
    for bucket, has_versions in BUCKETS.items():
        s3.create_bucket(Bucket=bucket, **({"ObjectLockEnabledForBucket": True} if has_versions else {}))
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda key, bucket=bucket: put(s3, bucket, key, random.Random(key)), KEYS + ODD_KEYS))
        name = dict(Bucket=bucket, Key="parts")
        name["UploadId"] = s3.create_multipart_upload(**name, CacheControl="no-store", ContentType="a/b")["UploadId"]
        sizes = enumerate([6 << 20, (5 << 20) + 1, 7], 1)
        parts = [
            {"PartNumber": nth, "ETag": s3.upload_part(**name, PartNumber=nth, Body=os.urandom(size))["ETag"]}
            for nth, size in sizes
        ]
        s3.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})
    s3.put_object(Bucket="plain", Key="summed", Body=b"hello", ContentType="a/b", ChecksumAlgorithm="SHA256")
    s3.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [RULE]})
    if KIND != "minio":
        s3.put_bucket_cors(
            Bucket="plain", CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
        )
    if IS_FULL:
        statement = {
            "Effect": "Allow",
            "Principal": {"AWS": ["*"]},
            "Action": ["s3:GetObject"],
            "Resource": ["arn:aws:s3:::plain/k*"],
        }
        s3.put_bucket_policy(Bucket="plain", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        s3.put_bucket_tagging(Bucket="plain", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
        s3.put_object(
            Bucket="locked",
            Key="kept",
            ContentType="a/b",
            ObjectLockMode="COMPLIANCE",
            ObjectLockRetainUntilDate=date(0),
        )


def change(s3, dice):
    bucket = dice.choice(list(BUCKETS))
    name = dict(Bucket=bucket, Key=dice.choice(KEYS[:40]))
    actions = ["put", "put", "delete"] + ["tag", "untag"] * IS_FULL + ["retain", "hold", "destroy"] * BUCKETS[bucket]
    action = dice.choice(actions)
    if action == "put":
        put(s3, bucket, name["Key"], dice)
    elif action == "delete":
        s3.delete_object(**name)
    elif action == "tag":
        s3.put_object_tagging(**name, Tagging={"TagSet": [{"Key": "t", "Value": str(dice.random())}]})
    elif action == "untag":
        s3.delete_object_tagging(**name)
    elif action == "retain":
        s3.put_object_retention(
            **name,
            Retention={"Mode": "GOVERNANCE", "RetainUntilDate": date(dice.randrange(99))},
            BypassGovernanceRetention=True,
        )
    elif action == "hold":
        s3.put_object_legal_hold(**name, LegalHold={"Status": dice.choice(["ON", "OFF"])})
    else:
        page = s3.list_object_versions(Bucket=bucket, Prefix=name["Key"])
        if ids := [it["VersionId"] for it in page.get("Versions", []) + page.get("DeleteMarkers", [])]:
            s3.delete_object(**name, VersionId=dice.choice(ids), BypassGovernanceRetention=True)


@contextlib.contextmanager
def writing(s3):
    """Changes the source all the time. Yields the list of the changes that it has accepted."""
    done, stop = [], threading.Event()

    def write():
        dice = random.Random(1)
        while not stop.is_set():
            # A store refuses to tag a missing object, or to delete a held one.
            with contextlib.suppress(ClientError):
                done.append(change(s3, dice))

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield done
        finally:
            stop.set()
        writer.result()


@contextlib.contextmanager
def watched(source):
    """Yields the source behind a relay, and the paths of the requests that pass it."""
    paths, listener = [], socket.create_server(("127.0.0.1", 0))

    def relay(one, other, seen):
        with contextlib.suppress(OSError):
            while data := one.recv(1 << 16):
                seen += re.findall(rb"^[A-Z]+ (/[^ ?]*)\S* HTTP", data)
                other.sendall(data)
            other.shutdown(socket.SHUT_WR)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                near, far = (
                    listener.accept()[0],
                    socket.create_connection(source.url.removeprefix("http://").split(":")),
                )
                for ends in [(near, far, paths), (far, near, [])]:
                    threading.Thread(target=relay, args=ends, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    with listener:
        yield Store(f"http://127.0.0.1:{listener.getsockname()[1]}", source.key, source.secret, source.region), paths


def move(source, relayed, paths):
    with writing(source.s3) as changes:
        for nth in range(KILLS):
            enough = len(paths) + len(KEYS) // (2 * KILLS)
            bucket = list(BUCKETS)[nth % len(BUCKETS)]
            with running(relayed.command(f"s3://{bucket}"), env=source.variables()) as process:
                until(lambda enough=enough, process=process: len(paths) > enough or process.poll() is not None)
                assert process.poll() is None, "the import has ended before its kill"
        done = subprocess.run(relayed.command("s3://"), env=source.variables(), capture_output=True, check=False)
        assert done.returncode in (0, 10), done
        later = len(changes) + 40
        until(lambda enough=later: len(changes) > enough)
    relayed.imported("--compare", "s3://", code=10)
    relayed.imported("--delete", "s3://")
    versions = sum(compare(source, here, *bucket) for bucket in BUCKETS.items())
    source.imported("--compare", "--content", "s3://")
    print(f"{KIND}: {versions} versions are equal after {len(changes)} changes and {KILLS} kills")

    paths.clear()
    relayed.imported("s3://")
    # The import also reads the admin API of the source, but never for each object.
    assert len(paths) < len(KEYS), paths
    asked = [path for path in paths if path.count(b"/") > 1 and not path.startswith((b"/minio/", b"/v1/admin/"))]
    # One request for each kind of property finds out whether the key may read it, and one for each bucket
    # whether the source is this store.
    assert len(asked) <= 6, asked
    print(f"{KIND}: a second run sends {len(paths)} requests, {len(asked)} of them about objects")


def settings(source):
    getters = (
        ["get_bucket_lifecycle_configuration"]
        + ["get_bucket_cors"] * (KIND != "minio")
        + ["get_bucket_tagging"] * IS_FULL
    )
    for getter in getters:
        theirs, ours = (getattr(store.s3, getter)(Bucket="plain") for store in (source, here))
        field = next(name for name in ["Rules", "CORSRules", "TagSet"] if name in theirs)
        assert theirs[field] == ours[field], (theirs, ours)
    assert "ChecksumSHA256" in here.s3.head_object(Bucket="plain", Key="summed", ChecksumMode="ENABLED")
    if IS_FULL:
        assert "plain/k*" in here.s3.get_bucket_policy(Bucket="plain")["Policy"]
        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 3}}}
        source.s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
        source.imported("--compare", "s3://locked", code=10)
        source.imported("s3://locked")
        assert here.s3.get_object_lock_configuration(Bucket="locked")["ObjectLockConfiguration"] == lock


def clients_here(source):
    """What a client writes here stays, and what is deleted in the source needs --delete."""
    mine, gone, both = KEYS[-3:]
    for key in mine, both:
        here.s3.put_object(Bucket="plain", Key=key, Body=b"written here")
    put(source.s3, "plain", both, random.Random(2))
    for key in mine, gone:
        source.s3.delete_object(Bucket="plain", Key=key)
    report = source.imported("s3://plain", code=10)["plain"]
    assert (report["newer_here"], report["surplus"], report["deleted"]) == (2, 1, 0), report
    report = source.imported("--delete", "s3://plain", code=10)["plain"]
    assert (report["newer_here"], report["surplus"], report["deleted"]) == (2, 0, 1), report
    for key in mine, both:
        assert here.s3.get_object(Bucket="plain", Key=key)["Body"].read() == b"written here"
    here.s3.delete_object(Bucket="plain", Key=mine)
    source.imported("--overwrite", "s3://plain")

    # A copy without a mark is recognized by its content.
    for store in source, here:
        store.s3.put_object(Bucket="plain", Key="unmarked", Body=b"equal", ContentType="a/b")
    assert source.imported("s3://plain")["plain"]["copied"] == 0
    source.s3.put_object(Bucket="plain", Key="unmarked", Body=b"later", ContentType="a/b")
    assert source.imported("s3://plain")["plain"]["copied"] == 1
    compare(source, here, "plain", False)


def same_second(source):
    """An import notices new metadata, although the list of the source may show the same bytes and time."""
    for nth in range(6):
        source.s3.put_object(Bucket="plain", Key="quick", Body=b"same", ContentType=f"a/b{nth}")
        source.imported("s3://plain/quick")
        assert here.s3.head_object(Bucket="plain", Key="quick")["ContentType"] == f"a/b{nth}", nth


def mistakes(source):
    """A wrong source deletes nothing, and what the source has lost is named."""
    here.imported("s3://plain", code=1)
    source.s3.create_bucket(Bucket="short-lived")
    source.s3.put_object(Bucket="short-lived", Key="a", Body=b"a")
    source.imported("s3://short-lived")
    source.s3.delete_object(Bucket="short-lived", Key="a")
    with watched(source) as (another, _):
        assert another.imported("--delete", "s3://short-lived", code=10)["short-lived"]["deleted"] == 0
    source.s3.delete_bucket(Bucket="short-lived")
    report = source.imported("--delete", "s3://", code=10)["short-lived"]
    assert report["different"] == 1 and "the only copies" in str(report["differences"]), report

    source.s3.delete_bucket_lifecycle(Bucket="plain")
    assert "lifecycle" in source.imported("s3://plain", code=10)["plain"]["differences"][0]
    source.imported("--overwrite", "s3://plain")
    source.imported("--compare", "s3://plain")

    here.s3.put_bucket_versioning(Bucket="plain", VersioningConfiguration={"Status": "Enabled"})
    here.s3.delete_object(Bucket="plain", Key="summed")
    assert source.imported("s3://plain", code=10)["plain"]["copied"] == 0


def without_locks(source):
    """A key that cannot read locks does not get exit code 0."""
    actions = ["s3:ListBucket", "s3:ListBucketVersions", "s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectTagging"]
    actions += ["s3:GetObjectVersionTagging", "s3:GetBucketVersioning", "s3:GetBucketObjectLockConfiguration"]
    statement = {"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::locked", "arn:aws:s3:::locked/*"]}
    reader = Store(source.url, "reader", "8 bytes!")
    if KIND == "minio":
        with open("policy.json", "w") as file:
            json.dump({"Version": "2012-10-17", "Statement": [statement]}, file)
        variables = {
            **os.environ,
            "MC_HOST_a": source.url.replace("//", f"//{source.key}:{source.secret}@"),
            "MC_UPDATE": "off",
        }
        for words in [
            ["user", "add", "a", reader.key, reader.secret],
            ["policy", "create", "a", "p", "policy.json"],
            ["policy", "attach", "a", "p", "--user", reader.key],
        ]:
            subprocess.run(["mc", "admin", *words], env=variables, check=True, capture_output=True)
    else:
        create = [KVFS, "keys", "create", "reader", "--id", reader.key, "--secret-file", "-"]
        for code in 0, 4:
            done = subprocess.run(
                create, input=b"\xef\xbb\xbf8 bytes!\r\n", cwd="source", capture_output=True, check=False
            )
            assert done.returncode == code, done
        statement["Principal"] = {"AWS": "arn:aws:iam:::user/reader"}
        source.s3.put_bucket_policy(
            Bucket="locked", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        )
    before = here.described(Bucket="locked", Key="kept")
    skipped = "policy,lifecycle,cors,tags"
    report = reader.imported("--skip", skipped, "s3://locked", code=10)["locked"]
    unread = [line for line in report["differences"] if "its retention cannot be read" in line]
    assert unread and all("--skip locks" in line for line in unread), report
    assert here.described(Bucket="locked", Key="kept") == before
    reader.imported("--skip", f"{skipped},locks", "s3://locked")
    print(f"{KIND}: a key that cannot read locks gets exit code 10, and {report['different']} differences")


with getattr(stores, KIND)() as store, watched(store) as (source, paths):
    fill(store.s3)
    move(store, source, paths)
    source.s3 = store.s3
    settings(source)
    clients_here(source)
    same_second(source)
    mistakes(source)
    if IS_FULL:
        without_locks(source)
