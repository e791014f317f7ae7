"""`kvfs restore --to` and `kvfs undo` in buckets that have versioning, and no history of that time."""

import contextlib
import functools
import json
import os
import select
import socket
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator
from datetime import datetime, timezone
from pathlib import Path
from urllib.parse import urlsplit

from command_checks import S3, STORE, check, keys, put, run, run_checks
from stores import KVFS, until


def contents(bucket):
    return {key: S3.get_object(Bucket=bucket, Key=key)["Body"].read().decode() for key in keys(bucket)}


def entries(bucket):
    """Returns the ids of all versions and delete markers."""
    listed = S3.list_object_versions(Bucket=bucket, Prefix="d")
    found = listed.get("Versions", []) + listed.get("DeleteMarkers", [])
    return {(entry["Key"], entry["VersionId"]) for entry in found}


def moment():
    """Returns a time that is after all earlier writes, and before all later ones."""

    def tick():
        put("clock", "tick")
        return S3.head_object(Bucket="clock", Key="tick")["LastModified"]

    time = tick()
    until(lambda: tick() > time)
    return time.strftime("%Y-%m-%dT%H:%M:%SZ")


@check
def a_folder_returns_and_keeps_every_version(b):
    put(b, "d/unversioned", body="old")
    run(f"bucket versions {b} on")
    put(b, "d/deleted", "d/earlier", "d/replaced", "d/same", "other", body="old")
    S3.put_object(Bucket=b, Key="d/typed", Body="old", ContentType="text/plain", Tagging="a=b")
    S3.delete_object(Bucket=b, Key="d/earlier")
    time, old = moment(), contents(b)
    S3.delete_object(Bucket=b, Key="d/deleted")
    put(b, "d/replaced", "d/replaced", "d/new", "d/earlier", "d/unversioned", "other", body="new")
    put(b, "d/typed", "d/same", body="old")
    before, new = entries(b), contents(b)

    restore = f"restore {b}/d/ --to {time}"
    run(f"{restore} --dry-run", "undelete  d/deleted", "revert    d/typed", "keep      d/new", "has expired")
    assert entries(b) == before
    # A warning can precede the JSON.
    printed = run(f"{restore} --json")
    done = json.loads(printed[printed.index("{") :])
    assert [done[field] for field in ["from", "undeleted", "reverted", "kept_new"]] == ["versions", 1, 3, 2], done
    assert contents(b) == new | old | {"other": "new"}
    assert S3.head_object(Bucket=b, Key="d/typed")["ContentType"] == "text/plain"
    assert S3.get_object_tagging(Bucket=b, Key="d/typed")["TagSet"] == [{"Key": "a", "Value": "b"}]

    restored = entries(b)
    run(restore, "0 objects restored")
    assert entries(b) == restored > before
    undo = run(f"{restore} --delete-new", "2 deleted").split("undo      kvfs ")[1].split("\n")[0]
    assert contents(b) == old | {"other": "new"}
    run(undo, "2 objects restored")
    run(f"restore {b}/d/ --to {done['undo_to']} --delete-new")
    assert contents(b) == new
    assert entries(b) > restored


@check
def locks_and_encryption_stay(start):
    b = f"{start}-locked"
    S3.create_bucket(Bucket=b, ObjectLockEnabledForBucket=True)
    upload = dict(Bucket=b, Key="d/parts")
    upload["UploadId"] = S3.create_multipart_upload(**upload, ServerSideEncryption="AES256")["UploadId"]
    part = S3.upload_part(**upload, PartNumber=1, Body="old")
    S3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    S3.put_object(Bucket=b, Key="d/secret", Body="old", ServerSideEncryption="AES256")
    time = moment()
    put(b, "d/secret", body="old")
    put(b, "d/parts", body="new")
    lock = {"Mode": "COMPLIANCE", "RetainUntilDate": datetime(2099, 1, 1, tzinfo=timezone.utc)}
    S3.put_object_retention(Bucket=b, Key="d/parts", Retention=lock)
    before = entries(b)

    run(f"restore {b} --to {time}", "2 objects restored")
    assert contents(b) == {"d/parts": "old", "d/secret": "old"}
    assert all(S3.head_object(Bucket=b, Key=key)["ServerSideEncryption"] == "AES256" for key in keys(b))
    restored = entries(b)
    reads = run(f"trace --bucket {b} --limit 1000").count("GetObject ")
    run(f"restore {b} --to {time}", "no object differs")
    assert entries(b) == restored > before
    # Only the bytes show that the copy of the multipart object is equal, and both reads are traced.
    assert run(f"trace --bucket {b} --limit 1000").count("GetObject ") == reads + 2


@check
def writes_of_clients_win(b):
    run(f"bucket versions {b} on")
    put(b, "d/deleted", "d/replaced", "d/removed", "d2", body="old")
    time = moment()
    S3.delete_object(Bucket=b, Key="d/deleted")
    put(b, "d/replaced", "d/removed", "d/new", "d2", body="new")

    def clients_write():
        put(b, "d/deleted", "d/replaced", "d/new", body="client")
        S3.delete_object(Bucket=b, Key="d/removed")

    with before_the_first_write(clients_write) as home:
        text = run(f"restore {b}/d --to {time} --delete-new", "not restored", code=10, **home)
    assert text.count("a client has changed it") == 4, text
    assert contents(b) == {"d/deleted": "client", "d/replaced": "client", "d/new": "client", "d2": "new"}


@check
def a_change_that_keeps_the_etag_wins(b):
    run(f"bucket versions {b} on")
    put(b, "d/retagged", "d/retyped", "d/revived", body="old")
    time = moment()
    put(b, "d/retagged", "d/retyped", "d/new", body="new")
    S3.delete_object(Bucket=b, Key="d/revived")

    def clients_write():
        for key in ["d/retyped", "d/new"]:
            S3.put_object(Bucket=b, Key=key, Body="new", ContentType="image/png")
        S3.put_object_tagging(Bucket=b, Key="d/retagged", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        put(b, "d/revived", body="brief")
        S3.delete_object(Bucket=b, Key="d/revived")

    with before_the_first_write(clients_write) as home:
        text = run(f"restore {b}/d --to {time} --delete-new", "0 objects restored, 0 deleted", code=10, **home)
    assert text.count("a client has changed it") == 4, text
    assert contents(b) == {"d/retagged": "new", "d/retyped": "new", "d/new": "new"}


@check
def a_user_without_the_permission_for_old_tags_restores_them(b):
    run(f"bucket versions {b} on")
    key = json.loads(run("user add tagger --json"))
    user = {"KVFS_ACCESS_KEY_ID": key["id"], "KVFS_SECRET_ACCESS_KEY": key["secret"]}
    # Like the users that 0.9.0 has created, this one lacks s3:GetObjectVersionTagging.
    actions = "ListBucket ListBucketVersions GetObject GetObjectVersion GetObjectTagging PutObject PutObjectTagging"
    allow = {
        "Effect": "Allow",
        "Principal": {"AWS": "arn:aws:iam::admin:user/tagger"},
        "Action": [f"s3:{it}" for it in actions.split()],
        "Resource": [f"arn:aws:s3:::{b}", f"arn:aws:s3:::{b}/*"],
    }
    deny = allow | {"Effect": "Deny", "Action": "s3:GetObjectVersionTagging"}
    S3.put_object(Bucket=b, Key="a", Tagging="a=b")
    S3.delete_object(Bucket=b, Key="a")

    S3.put_bucket_policy(Bucket=b, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]}))
    run(f"undo {b}/a", "s3:GetObjectVersionTagging", code=4, **user)
    S3.put_bucket_policy(Bucket=b, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    run(f"undo {b}/a", "restored", **user)
    assert S3.get_object_tagging(Bucket=b, Key="a")["TagSet"] == [{"Key": "a", "Value": "b"}]


@check
def a_plan_survives_an_unavailable_store(b):
    run(f"bucket versions {b} on")
    put(b, "d/a", body="old")
    S3.delete_object(Bucket=b, Key="d/a")
    waiting = [b"name=restore-check", b"name=restore-scan"]

    def refuse_each_once(piece: bytes) -> bytes | None:
        if waiting and waiting[-1] in piece:
            waiting.pop()
            return b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
        return None

    with relayed(refuse_each_once) as home:
        run(f"undo -r {b}/d", "restored 1 object", **home)
    assert not waiting


@check
def an_undo_names_each_batch_before_the_next(b):
    run(f"bucket versions {b} on")
    names = [f"d/{nth}" for nth in range(65)]
    put(b, *names)
    S3.delete_objects(Bucket=b, Delete={"Objects": [{"Key": key} for key in names]})
    printed = Path("undone.txt")
    lines = []

    def count_lines(piece: bytes) -> None:
        if b"name=restore-apply" in piece:
            lines.append(printed.read_text().count("restored "))

    with relayed(count_lines) as home, printed.open("w") as file:
        subprocess.run([KVFS, "undo", "-r", f"{b}/d"], env=home, stdout=file, check=True)
    assert lines == [0, 64], lines


def before_the_first_write(write: Callable[[], object]) -> contextlib.AbstractContextManager[dict[str, str]]:
    """Yields the variables for commands whose copies and deletes reach the store only after `write` has run."""
    waiting = [write]

    def watch(piece: bytes) -> None:
        if waiting and b"name=restore-apply" in piece:
            waiting.pop()()

    return relayed(watch)


@contextlib.contextmanager
def relayed(watch: Callable[[bytes], bytes | None]) -> Iterator[dict[str, str]]:
    """Yields the variables for commands whose requests pass `watch`, which can return a response of its own."""
    store = urlsplit(STORE.url)

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((store.hostname, store.port)) as upstream, contextlib.suppress(OSError):
                other = {self.request: upstream, upstream: self.request}
                while True:
                    ready = select.select(list(other), [], [])[0][0]
                    if not (piece := ready.recv(65536)):
                        return
                    if response := watch(piece):
                        ready.sendall(response)
                    else:
                        other[ready].sendall(piece)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever, args=[0.01], daemon=True).start()
        home = {"HOME": os.getcwd()}
        url = f"http://127.0.0.1:{relay.server_address[1]}"
        try:
            run(f"login {url} --id {STORE.key} --secret-env SECRET", SECRET=STORE.secret, **home)
            yield home
        finally:
            relay.shutdown()


@check
def writes_of_clients_survive_an_undo(b: str) -> None:
    def change(key: str, body: str | None) -> None:
        if body:
            put(b, key, body=body)
        else:
            S3.delete_object(Bucket=b, Key=key)

    # The damage, and the write of a client. `None` stands for a delete.
    cases = {"replaced": ("bad", "client"), "deleted": (None, "client"), "removed": ("bad", None)}
    run(f"bucket versions {b} on")
    put(b, *(f"{name}/{key}" for name in cases for key in ["a", "b", "single"]), body="old")
    time = moment()
    since = datetime.fromtimestamp(datetime.strptime(time, "%Y-%m-%dT%H:%M:%S%z").timestamp() + 1, timezone.utc)
    for name, (damage, newer) in cases.items():
        change(f"{name}/single", damage)
        with before_the_first_write(functools.partial(change, f"{name}/single", newer)) as home:
            run(f"undo {b}/{name}/single", "a client has changed it", code=4, **home)
        assert contents(b).get(f"{name}/single") == newer

        change(f"{name}/a", damage)
        change(f"{name}/b", damage)
        with before_the_first_write(functools.partial(change, f"{name}/a", newer)) as home:
            line = f"undo -r {b}/{name} --since {since:%Y-%m-%dT%H:%M:%SZ}"
            run(line, f"failed: {name}/a: a client has changed it", f"restored {b}/{name}/b", code=10, **home)
        assert [contents(b).get(f"{name}/{key}") for key in "ab"] == [newer, "old"]


@check
def what_versions_cannot_tell(b):
    run(f"bucket versions {b} on")
    expired = S3.put_object(Bucket=b, Key="d/expired", Body="old")["VersionId"]
    put(b, "d/replaced", body="old")
    time = moment()
    S3.delete_object(Bucket=b, Key="d/expired")
    S3.delete_object(Bucket=b, Key="d/expired", VersionId=expired)
    put(b, "d/replaced", body="new")

    exact = S3.head_object(Bucket=b, Key="d/replaced")["LastModified"].strftime("%Y-%m-%dT%H:%M:%SZ")
    run(f"restore {b}/d/replaced --to {exact}", "in that very second", "no object differs")
    run(f"bucket versions {b} off")
    run(f"restore {b} --to {time}", "keeps no new versions", code=4)
    run(f"bucket versions {b} on")
    # The history begins too late, and the versions are used only on request.
    run(f"bucket history {b} --keep 1d")
    run(f"restore {b} --to {time} --delete-new", "add --from-versions", code=3)
    assert contents(b) == {"d/replaced": "new"}
    put(b, "d/replaced", body="newest")
    text = run(f"restore {b} --to {time} --from-versions", "d/expired: NoSuchVersion", "1 object restored", code=10)
    assert contents(b) == {"d/replaced": "old"}
    # The undo brings back the last write before the restore, whatever its milliseconds are.
    assert "very second" not in run(text.split("undo      kvfs ")[1].split("\n")[0], "1 object restored")
    assert contents(b) == {"d/replaced": "newest"}


@check
def nothing_is_deleted_unless_all_is_restored(b):
    run(f"bucket versions {b} on")
    put(b, "d/renamed", body="old")
    time = moment()
    put(b, "d/copy", body="old")
    S3.delete_object(Bucket=b, Key="d/renamed")
    run(f"bucket quota {b} --size 7")
    run(f"restore {b} --to {time} --delete-new", "QuotaExceeded", "no new objects are deleted", code=10)
    assert keys(b) == ["d/copy"]


S3.create_bucket(Bucket="clock")
run_checks()
