"""Searching, undoing a deletion and suspending a user each take one command, and likely mistakes get a warning."""

import json
import time
from pathlib import Path

import boto3
from botocore.config import Config
from command_checks import BELOW_SERVER, S3, check, keys, put, run, run_checks, write
from minio_tools import send
from receiver import Receiver
from stores import until

# Commands use S3 after a login, and the native API in the directory of the server.
BOTH_APIS = [None, BELOW_SERVER.parent]


def contents(bucket):
    return {key: S3.get_object(Bucket=bucket, Key=key)["Body"].read().decode() for key in keys(bucket)}


def new_user(arguments):
    key = json.loads(run(f"user add {arguments} --json"))
    return {"KVFS_ACCESS_KEY_ID": key["id"], "KVFS_SECRET_ACCESS_KEY": key["secret"]}


def protected(start):
    """Yields a new bucket for each way of keeping deleted objects."""
    history, versions = "history {} --keep 1d", "versions {} on"
    for nth, settings in enumerate([[history], [versions], [history, versions]]):
        bucket = f"{start}-{nth}"
        S3.create_bucket(Bucket=bucket)
        for setting in settings:
            run("bucket " + setting.format(bucket))
        yield bucket


@check
def undo_needs_no_time(start):
    for b in protected(start):
        put(b, "d/a", "d/again", "d/sub/b", "d2", body="old")
        run(f"rm -r {b}")
        put(b, "d/again", "d/new", body="new")
        run(f"undo {b}/d/", f"kvfs undo -r {b}/d/", code=3)
        run(f"undo -r {b}/d --dry-run", "would restore 2 objects (6 B)")
        run(f"undo -r {b}/d", "restored 2 objects (6 B)")
        run(f"undo -r {b}/d", "nothing to bring back", "--no-clobber", code=3)
        assert contents(b) == {"d/a": "old", "d/again": "new", "d/new": "new", "d/sub/b": "old"}, b


@check
def rm_prints_its_undo(start):
    for b in protected(start):
        put(b, "it's/a", "it's/again", "it's/earlier", body="old")
        S3.delete_object(Bucket=b, Key="it's/earlier")
        # A list of versions has whole seconds.
        time.sleep(1)
        command = run(f'rm -r "{b}/it\'s" --store default', "--no-clobber --store default").split("run: kvfs ")[1]
        put(b, "it's/again", body="new")
        run(command, "restored 1 object (3 B)")
        assert contents(b) == {"it's/a": "old", "it's/again": "new"}, b


@check
def undo_leaves_earlier_deletions(b):
    run(f"bucket versions {b} on")

    def backdate(request, **_):
        request.headers["x-amz-kvfs-source"] = "elsewhere"
        request.headers["x-amz-kvfs-source-time"] = "1000000000000"

    put(b, "earlier", "last")
    S3.meta.events.register("before-sign.s3.DeleteObject", backdate)
    S3.delete_object(Bucket=b, Key="earlier")
    S3.meta.events.unregister("before-sign.s3.DeleteObject", backdate)
    run(f"rm {b}/last")
    # The history begins after the deletes, so only the versions know them.
    run(f"bucket history {b} --keep 1d")
    run(f"undo -r {b}", "from the versions")
    run(f"undo -r {b}", code=3)
    assert keys(b) == ["last"]
    run(f"undo -r {b} --since 2001-01-01 --no-clobber", f"restored {b}/earlier")


@check
def undo_without_protection(b):
    put(b, "d/a")
    assert "undo -r" not in run(f"rm -r {b}/d")
    assert "kvfs restore" not in run(f"undo -r {b}/d --since '1h ago'", "neither a history nor versioning", code=3)


@check
def times_in_a_history(b):
    run(f"bucket history {b} --keep 1d")
    put(b, "d/a")
    run(f"rm {b}/d/a")
    exact = json.loads(run(f"undo {b}/d/a --dry-run --json"))["changed_at"]
    run(f"restore {b}/d/ --to '1h ago'", f"kvfs undo -r {b}/d/", code=3)
    run(f"restore {b}/d/ --to {exact}", "deleted at exactly this time")
    run(f"undo -r {b}/d --since {exact} --dry-run", "would restore 1 object")
    put(b, "other")
    run(f"bucket quota {b} --objects 1")
    run(f"undo -r {b}/d", "quota", code=10)
    run(f"bucket quota {b} --objects 2")
    run(f"undo -r {b}/d --since '1h ago'", "the history begins at", "restored 1 object")


@check
def why_names_the_signed_method(b):
    put(b, "a")
    for version in "s3", "s3v4":
        signer = boto3.client("s3", endpoint_url=S3.meta.endpoint_url, config=Config(signature_version=version))
        code, body, headers = send(signer.generate_presigned_url("head_object", {"Bucket": b, "Key": "a"}))
        assert code == 403 and b"fits a HEAD request" in body, body
        run(f"why {headers['x-amz-request-id']}", "fits a HEAD request", "bypass the cache")


@check
def search(b):
    put(b, "a.jpg", "d/b.txt", "star*")
    put(b, "d/big.jpg", body="x" * 1025)
    for cwd in BOTH_APIS:
        for flags, expected in [
            ("--name *.jpg", "a.jpg d/big.jpg"),
            ("--name b*", "d/b.txt d/big.jpg"),
            ("--name d/*.txt", "d/b.txt"),
            ("--larger 1KiB", "d/big.jpg"),
            ("--larger 1025", ""),
            ("--smaller 1025 --name *.jpg", "a.jpg"),
            ("--older-than 1d", ""),
            ("--newer-than 1d --larger 1", "d/big.jpg"),
            ("--older-than 2020-01-01", ""),
            ("--older-than 0s --larger 1", "d/big.jpg"),
            ("--newer-than 0s", ""),
            ("--folders --name d", "d/"),
            ("--folders --smaller 2", "a.jpg star*"),
        ]:
            assert run(f"ls {b} {flags}", cwd=cwd).split() == expected.split(), flags
    run(f"ls {b}/*.jpg", f"kvfs ls {b} --name '*.jpg'")
    assert run(f"ls {b}/star*") == "star*\n"
    run(f"ls {b} --name '*.{{jpg,png}}'", "`{` is an ordinary character")
    run(f"ls {b} --name '[ab].jpg'", "`[` is an ordinary character")
    run(f"ls {b}/?.jpg", "`?` is an ordinary character")
    put(b, "x[1]")
    assert run(f"ls {b} --name 'x[1]'") == "x[1]\n"
    run(f"ls {b} --newer-than 12:30:00", "12h30m", "today 12:30:00", code=2)
    for wrong in ["ls --name a", f"ls {b} --larger big", f"ls {b} --older-than 30", f"rm -r {b} --name a.jpg"]:
        run(wrong, code=2)


@check
def tags(b):
    put(b, "a")
    run(f"tag {b}/a one=1 two=2")
    run(f"tag {b}/a 'three=a b=c' --remove one")
    run(f"tag {b}/a four=4 --remove one", "no tag", code=3)
    assert {tag["Key"]: tag["Value"] for tag in S3.get_object_tagging(Bucket=b, Key="a")["TagSet"]} == {
        "two": "2",
        "three": "a b=c",
    }
    run(f"tag {b}/a --remove two --remove three", "has no tags")
    run(f"tag {b}/absent", code=3)


@check
def suspended_user(b):
    ann = new_user("ann --policy admin --policy operator")
    leaked = json.loads(run("user key ann --json"))["id"]
    run(f"keys disable {leaked}")
    run("user disable ann", "lock you out", code=2, **ann)
    run("user disable ann")
    run("user info ann", "kvfs user enable ann", f"{leaked}, disabled", "policy KvfsOperator")
    run("user list", "(disabled)")
    for line in [f"ls {b}", "disk list", "user enable ann", "user key ann"]:
        run(line, code=4, **ann)
    for line in [f"ls {b}", f"rm {b}/a"]:
        run(line, "The user ann is disabled", code=4, **ann)
        assert "minio" not in run("why", "The user ann was disabled", "kvfs user enable ann")
    run("user key ann", "the user ann is disabled", code=4, **ann)
    run("user enable ann", f"{leaked} stays disabled")
    run(f"ls {b}", **ann)
    for verb in ["info", "disable", "enable"]:
        run(f"user {verb} nobody", code=3)


@check
def only_root_removes_operators(b):
    Path("ops.toml").write_text('[groups.ops]\npolicies = ["operator", "readonly"]')
    run("apply ops.toml")
    admin = new_user("boss --policy admin")
    for name, flags in [("direct", "--policy monitor --policy readonly"), ("member", "--group ops")]:
        key = new_user(f"{name} {flags}")
        run(f"user remove {name}", "root key", code=4, **admin)
        run(f"ls {b}", **key)


@check
def public_grants(b):
    run(f"user add app --write {b}/own/")
    run(f"bucket access {b} --read public --folder img/")
    assert "bucket policy" not in run("user list")
    run(f"bucket access {b} --read user/app")
    run("user info app", f"bucket policy of {b}", "counting its other permissions")


@check
def new_buckets(b):
    write("d/a")
    folder = Path("d").resolve()
    for cwd in BOTH_APIS:
        for line in [f"put {folder}/a", f"cp {folder}/a", f"mv {folder}/a", f"sync {folder}"]:
            run(f"{line} s3://typo/", "There is no bucket typo", reply="n", code=1, cwd=cwd)
        run(f"put {folder}/a {b}/", reply="n", cwd=cwd)
    run("ls typo", code=3)
    run("put d/a agreed/", "created the bucket", reply="y")
    run("sync d s3://unasked --yes", "created the bucket", reply="n")
    run("put d/a scripted/", "created the bucket")


@check
def forget_asks(b):
    run(f"bucket history {b} --keep 1d")
    put(b, "a")
    run(f"rm {b}/a")
    run(f"bucket history {b} --forget a", "Continue?", reply="n", code=1)
    run(f"undo {b}/a --dry-run")
    run(f"bucket history {b} --forget a")
    run(f"undo -r {b}", "failed: a", code=10)


@check
def prefixes_are_literal(b):
    for prefix in ["site/*", "/site/", "./site/"]:
        run(f"bucket lifecycle {b} --prefix {prefix} --expire 9", "warning: a prefix", 'mean --prefix "site/"')
    assert "mean" not in run(f"bucket lifecycle {b} --prefix site/*.tmp --expire 9", "warning: a prefix")
    assert "warning" not in run(f"bucket lifecycle {b} --prefix site/ --expire 9")


@check
def denials_of_impossible_buckets(_):
    impossible = ["s3://b/*", "/b/*", " b/*", "arn:aws:s3:::b/*", "{b}/*", "b\\*"]
    for resource in [*impossible, "b/a b:*", "*", "*a b", "b-?/*", "${aws:username}/*"]:
        statement = {"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": f"arn:aws:s3:::{resource}"}
        Path("deny.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
        if resource in impossible:
            run("user add careful --policy deny.json", "no bucket can have", code=1)
        else:
            run("user add careful --policy deny.json")


@check
def plans_have_values(b):
    Path("plan.toml").write_text(f"[buckets.{b}]\nquota = 500\nexpire_days = 30\nversions = true")
    run(
        "apply plan.toml --dry-run",
        "to 500 B and any number of objects",
        "to delete objects after 30 days",
        f"{b} to on",
    )


@check
def missing_commands(_):
    for line, advice in [
        ("disk add /mnt/d2", "restart its server"),
        ("group list", "--group"),
        ("policy", "kvfs apply"),
    ]:
        run(line, advice, code=2)


@check
def encrypt_keeps_the_block(b):
    document = "<ServerSideEncryptionConfiguration><Rule><BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType>"

    # Older releases of boto3 do not know this element.
    def replace_body(params, **_):
        params["body"] = f"{document}</BlockedEncryptionTypes></Rule></ServerSideEncryptionConfiguration>".encode()

    S3.meta.events.register_first("before-call.s3.PutBucketEncryption", replace_body)
    S3.put_bucket_encryption(Bucket=b, ServerSideEncryptionConfiguration={"Rules": []})
    run(f"bucket encrypt {b}", "with the key default", "refuses uploads with SSE-C")
    run(f"bucket encrypt {b} --off", "encrypts only", "refuses uploads with SSE-C")


@check
def minio_names_for_tag_events(b):
    receiver = Receiver()
    run(f"target add hook {receiver.url}", cwd=BELOW_SERVER.parent)
    run(f"bucket notify {b} --target hook --prefix a --events put")
    run(
        f"bucket notify {b} --target hook --prefix b --events s3:ObjectCreated:PutTagging,s3:ObjectCreated:DeleteTagging"
    )
    for key in "ab":
        put(b, key)
        run(f"tag {b}/{key} x=1")
        S3.delete_object_tagging(Bucket=b, Key=key)
    until(lambda: len(receiver.events()) >= 3)
    assert sorted(receiver.events()) == [
        ("ObjectCreated:DeleteTagging", "b"),
        ("ObjectCreated:Put", "a"),
        ("ObjectCreated:PutTagging", "b"),
    ]


run_checks()
