"""A lazy import takes over the names, and no import undoes a move, hides a later write, or fills the disks."""

import json
import os
import shutil
import subprocess
import tempfile
import threading
import time
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import stores
from stores import KVFS, Store, compare, until

here = stores.here()


def versioned(store: Store, bucket: str) -> None:
    store.s3.create_bucket(Bucket=bucket)
    store.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def content(bucket: str, key: str) -> bytes:
    return here.s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def refused(store: Store, *arguments: str, code: int, variables: dict[str, str] | None = None) -> str:
    """Runs an import that must fail, and returns its output."""
    done = subprocess.run(
        store.command(*arguments), env=variables or store.variables(), capture_output=True, text=True, check=False
    )
    assert done.returncode == code, done
    return done.stdout + done.stderr


def lazy_import() -> None:
    versioned(source, "moving")
    source.s3.put_object(Bucket="moving", Key="early", Body=b"copied with its bytes")
    other_address = Store(source.url.replace("127.0.0.1", "localhost"), source.key, source.secret)
    other_address.imported("s3://moving")
    for body in b"first", b"", b"third":
        source.s3.put_object(Bucket="moving", Key="a", Body=body, Metadata={"n": "1"}, Tagging="t=1")
    source.s3.delete_object(Bucket="moving", Key="a")
    name = dict(Bucket="moving", Key="parts")
    upload = name | {"UploadId": source.s3.create_multipart_upload(**name)["UploadId"]}
    parts = [
        {"PartNumber": nth, "ETag": source.s3.upload_part(**upload, PartNumber=nth, Body=os.urandom(size))["ETag"]}
        for nth, size in enumerate([(5 << 20) + 1, 7], 1)
    ]
    source.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})

    temporary = source.variables() | {"AWS_SESSION_TOKEN": "token"}
    assert "permanent access key" in refused(source, "--lazy", "s3://moving", code=2, variables=temporary)
    assert "leave out --skip versions" in refused(source, "--lazy", "--skip", "versions", "s3://moving", code=1)
    report = source.imported("--lazy", "s3://moving")["moving"]
    counts = [report[field] for field in ("copied", "copied_bytes", "remote", "remote_bytes")]
    assert counts == [5, 0, 3, (5 << 20) + 18] and "pause_ms" in report, report
    assert compare(source, here, "moving", True) == 6
    assert here.s3.head_object(**name, PartNumber=2)["ContentLength"] == 7
    assert source.imported("--lazy", "--delete", "--overwrite", "s3://moving")["moving"]["copied"] == 0
    source.imported("--lazy", "--compare", "s3://moving")

    for flag in "--lazy", "--free-source":
        text = refused(other_address, flag, "s3://moving", code=2)
        assert f"moves from {source.url}, so" in text and "kvfs target add source" in text, text

    # The move covers the copy from the other address too.
    text = refused(source, "--free-source", "s3://moving", code=2)
    plan = json.JSONDecoder().raw_decode(text)[0]["buckets"][0]
    assert (plan["freed"]["count"], plan["unknown"]["count"]) == (6, 0) and "nor users" in text, text

    # Only --overwrite undoes a delete in kvfs.
    here.s3.delete_object(**name, VersionId=here.s3.head_object(**name)["VersionId"])
    report = source.imported("--lazy", "s3://moving", code=10)["moving"]
    assert report["copied"] == 0 and "deleted or replaced in kvfs" in report["differences"][0], report
    assert source.imported("--lazy", "--overwrite", "s3://moving")["moving"]["copied"] == 1


def after_the_move() -> None:
    """Deletes and settings in kvfs outlast an import into a bucket that has moved in."""
    source.s3.create_bucket(Bucket="moved", ObjectLockEnabledForBucket=True)
    # The hold keeps this version in the source, and the tag shows whether settings are copied.
    source.s3.put_object(Bucket="moved", Key="held", Body=b"held", ObjectLockLegalHoldStatus="ON")
    source.s3.put_bucket_tagging(Bucket="moved", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    source.imported("--lazy", "--skip", "locks", "s3://moved")
    assert "whole buckets" in refused(source, "--free-source", "--yes", "s3://moved/held", code=2)
    subprocess.run(source.command("--free-source", "--yes", "s3://moved"), env=source.variables(), check=True)

    copy = here.s3.head_object(Bucket="moved", Key="held")["VersionId"]
    here.s3.delete_object(Bucket="moved", Key="held", VersionId=copy)
    here.s3.delete_bucket_tagging(Bucket="moved")
    here.s3.put_object(Bucket="moved", Key="new", Body=b"of a client")
    source.s3.put_object(Bucket="moved", Key="late", Body=b"late")
    for flag in "--delete", "--overwrite":
        text = refused(source, flag, "--yes", "s3://moved", code=2)
        assert "name only the other buckets. Nothing was changed" in text, text
    assert source.imported("--skip", "locks", "s3://moved")["moved"]["copied"] == 1
    assert sorted(here.contents("moved", True)) == ["late", "new"]
    assert stores.refusal(here.s3.get_bucket_tagging, Bucket="moved") == "NoSuchTagSet"


def write_in_both() -> float:
    """Writes one key in the source and then in kvfs, and another key only in kvfs."""
    for store in source, here:
        versioned(store, "both")
    source.s3.put_object(Bucket="both", Key="outdated", Body=b"earlier")
    for key in "outdated", "replaced":
        here.s3.put_object(Bucket="both", Key=key, Body=b"of a client")
    return time.monotonic()


def overwrite(written_at: float) -> None:
    """With versions, --overwrite puts only a later version on top of a client's."""
    # Times of two stores that are only seconds apart do not count as different.
    until(lambda: time.monotonic() > written_at + 7)
    source.s3.put_object(Bucket="both", Key="replaced", Body=b"later")
    report = source.imported("--overwrite", "s3://both", code=10)["both"]
    assert (content("both", "outdated"), content("both", "replaced")) == (b"of a client", b"later"), report

    advice = next(line for line in report["differences"] if line.startswith("both/outdated"))
    command = advice.split("`")[1].split()
    subprocess.run([KVFS, *command[1:], "--yes"], check=True)
    source.imported("s3://both/outdated")
    assert content("both", "outdated") == b"earlier"


def set_source(store: Store) -> None:
    with tempfile.NamedTemporaryFile("w") as file:
        print(f"{store.key}:{store.secret}", file=file, flush=True)
        subprocess.run([KVFS, "target", "add", "source", f"s3+{store.url}", "--key-file", file.name], check=True)


def new_address() -> None:
    """The copies of a move stay its own at another address, unlike those that it has never recorded."""
    source.s3.create_bucket(Bucket="flat")
    versioned(source, "deep")
    source.s3.put_object(Bucket="flat", Key="unrecorded", Body=b"only copy")
    source.imported("s3://flat")
    source.s3.delete_object(Bucket="flat", Key="unrecorded")
    for key in "late", "gone", "client":
        source.s3.put_object(Bucket="flat", Key=key, Body=b"first")
    gone = source.s3.put_object(Bucket="deep", Key="late", Body=b"first")["VersionId"]
    source.imported("--lazy", "--keep-times", "s3://flat", "s3://deep", code=10)

    moved = Store(source.url.replace("127.0.0.1", "localhost"), source.key, source.secret)
    set_source(moved)
    for bucket in "flat", "deep":
        source.s3.put_object(Bucket=bucket, Key="late", Body=b"second")
    source.s3.delete_object(Bucket="flat", Key="gone")
    source.s3.delete_object(Bucket="deep", Key="late", VersionId=gone)
    here.s3.put_object(Bucket="flat", Key="client", Body=b"of a client")

    report = moved.imported("--lazy", "--compare", "s3://flat/late", code=10)["flat"]
    assert "not copied yet" in str(report["problems"]), report
    reports = moved.imported("--keep-times", "--delete", "--yes", "s3://flat", "s3://deep", code=10)
    for bucket in "flat", "deep":
        assert (reports[bucket]["copied"], reports[bucket]["deleted"]) == (1, 1), reports
        assert content(bucket, "late") == b"second"
    assert (content("flat", "client"), content("flat", "unrecorded")) == (b"of a client", b"only copy")

    # Advice to overwrite names its key.
    advised = [line for line in reports["flat"]["differences"] if "--overwrite" in line]
    assert len(advised) == 2, reports
    for line in advised:
        assert f"import only s3://{line.partition(':')[0]} with" in line, line


def lagging_replica(replica: Store) -> None:
    """An earlier version from a replica of the source does not replace a copy whose original may be freed."""
    for store, body in (replica, b"earlier"), (source, b"later"):
        store.s3.create_bucket(Bucket="lagging")
        store.s3.put_object(Bucket="lagging", Key="k", Body=body)
    set_source(source)
    source.imported("--lazy", "s3://lagging")
    subprocess.run(source.command("--free-source", "--yes", "s3://lagging"), env=source.variables(), check=True)
    until(lambda: not source.imported("--lazy", "--compare", "s3://lagging")["lagging"]["only_at_source"])

    set_source(replica)
    report = replica.imported("s3://lagging", code=10)["lagging"]
    assert content("lagging", "k") == b"later" and "is not later" in report["differences"][0], report


class Mock(BaseHTTPRequestHandler):
    """A store whose buckets `noise` and `zeros` are larger than the drive, and that has no space for any object."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_: object) -> None:
        pass

    def respond(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        url = urllib.parse.urlsplit(self.path)
        bucket, _, key = url.path[1:].partition("/")
        size = 10 * shutil.disk_usage(".").total
        if self.command == "GET" and "range" in self.headers:
            length = int(self.headers["range"].removeprefix("bytes=0-")) + 1
            self.send_response(206)
            self.send_header("content-length", str(length))
            self.send_header("x-amz-request-id", "1")
            self.end_headers()
            self.wfile.write(os.urandom(length) if bucket == "noise" else bytes(length))
            return

        status, body = 404, "<Error><Code>NoSuchConfiguration</Code></Error>"
        if self.command == "POST":
            status, body = 403, "<Error><Code>AccessDenied</Code></Error>"
        elif self.command == "PUT":
            uploads.append(bucket)
            status, body = 507, "<Error><Code>InsufficientStorage</Code></Error>"
        elif url.query.startswith("versioning"):
            status, body = 200, "<VersioningConfiguration/>"
        elif not key and "list-type" in url.query:
            entry = f"<Key>a</Key><Size>{size}</Size><LastModified>2020-01-01T00:00:00Z</LastModified>"
            entries = f"<Contents>{entry}</Contents>" if bucket in ("noise", "zeros") else ""
            status, body = 200, f"<ListBucketResult><IsTruncated>false</IsTruncated>{entries}</ListBucketResult>"
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body.encode())

    do_GET = do_HEAD = do_POST = do_PUT = respond


def without_space() -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Mock)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    mock = Store(f"http://127.0.0.1:{server.server_port}", "mock", "mock-secret")
    for flags in [], ["--lazy"]:
        assert "the import does not fit" in refused(mock, *flags, "s3://noise", code=1)
    assert stores.refusal(here.s3.head_bucket, Bucket="noise") == "404"
    # This import passes the check of the space, and then fails because the mock lists no buckets.
    text = refused(mock, "--lazy", "s3://zeros", code=1)
    assert "compressed, they take about" in text and "cannot read the source" in text, text

    source.s3.create_bucket(Bucket="many")
    for nth in range(12):
        source.s3.put_object(Bucket="many", Key=str(nth), Body=b"x")
    into_mock = source.variables() | mock.as_own()
    reports = source.imported(
        "--jobs", "2", "--skip", "settings", "s3://many", "s3://both", code=5, variables=into_mock
    )
    assert list(reports) == ["many"] and len(reports["many"]["problems"]) == 1, reports
    assert 1 <= len(uploads) <= 2, uploads


uploads = []
with stores.kvfs() as source:
    written_at = write_in_both()
    lazy_import()
    after_the_move()
    without_space()
    overwrite(written_at)
    new_address()
    with stores.kvfs("replica") as replica:
        lagging_replica(replica)
