"""Checks `kvfs backup` with a bucket that misbehaves, and its commands that delete. `offsite.py targets` runs this."""

import json
import os
import pty
import shutil
import struct
import subprocess
import threading
import tomllib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from offsite_properties import noise
from offsite_reader import derive, document
from stores import KVFS

NOBODY = 65534


class Bucket(BaseHTTPRequestHandler):
    """Serves the directory `mock` as a bucket. The function `fault` of the server can replace any response."""

    def respond(self):
        url = urlsplit(self.path)
        path = Path(url.path.lstrip("/"))
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, data, headers = self.server.fault(self, path) or self.serve(path, parse_qs(url.query), body)
        self.send_response(status)
        for name, value in (
            {"Content-Length": len(data), "Connection": "close", "x-amz-request-id": "1"} | headers
        ).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_PUT = do_DELETE = respond

    def serve(self, path, query, body):
        if "prefix" in query:
            entries = "".join(
                f"<Contents><Key>{file.relative_to(path)}</Key><Size>{file.stat().st_size}</Size></Contents>"
                for file in path.glob(query["prefix"][0] + "*")
            )
            return 200, f"<ListBucketResult><IsTruncated>false</IsTruncated>{entries}</ListBucketResult>".encode(), {}
        if self.command == "PUT":
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(body)
            return 200, b"", {"ETag": '"mock"'}
        if self.command == "DELETE":
            path.unlink(missing_ok=True)
            return 204, b"", {"x-amz-delete-marker": "true"}
        return (206, path.read_bytes()[self.range()], {}) if path.exists() else error(404, "NoSuchKey")

    def range(self):
        first, last = self.headers["Range"].removeprefix("bytes=").split("-")
        return slice(int(first), int(last) + 1)

    def log_message(self, *_):
        pass


def error(status, code):
    return status, f"<Error><Code>{code}</Code></Error>".encode(), {}


def for_packs(method, responses):
    """Returns a fault that gives these responses to the next requests for packs."""
    return lambda request, path: request.command == method and "packs" in path.parts and responses and responses.pop()


def rewrite(target, path, change):
    """Changes the JSON in a file of a target."""
    backup_key = bytes.fromhex(tomllib.loads(Path(f"{target}.key").read_text())["key"][16:])
    key = derive(derive(backup_key, "kvfs backup target"), str(path.relative_to(target)))
    text = json.dumps(change(document(key, path.read_bytes()))).encode()
    path.write_bytes(struct.pack("<I", len(text)) + AESGCM(key).encrypt(bytes(12), text, b"document"))


def age(target, days):
    """Makes all restore points and records older."""
    for path in [*Path(target).glob("points/*"), *Path(target).glob("notes/*")]:
        rewrite(target, path, lambda old: old | {"time_ms": old["time_ms"] - days * 86_400_000})


def put(server, key, seed):
    server.store().s3.put_object(Bucket="docs", Key=key, Body=noise(seed, 200_000))


def on_terminal(server, line, typed=b""):
    """Returns the exit code of a command, and all that its terminal has shown."""
    ours, theirs = pty.openpty()
    os.write(ours, typed)
    code = subprocess.call(
        [KVFS, *line.split()], cwd=server.name, stdin=theirs, stdout=theirs, stderr=theirs, timeout=240
    )
    os.write(theirs, b"END")
    shown = b""
    while not shown.endswith(b"END"):
        shown += os.read(ours, 65536)
    return code, shown.removesuffix(b"END")


def check_bucket(server):
    bucket = ThreadingHTTPServer(("127.0.0.1", 0), Bucket)
    threading.Thread(target=bucket.serve_forever, daemon=True).start()
    Path(".aws").mkdir(exist_ok=True)
    Path(".aws/credentials").write_text("[mock]\naws_access_key_id = mock\naws_secret_access_key = mock\n")
    url = f"http://127.0.0.1:{bucket.server_port}/mock --profile mock"
    server.add("mock")

    # An error after status 200 must not count as a stored pack, and a proxy's 404 is no loss.
    put(server, "a", "first")
    bucket.fault = for_packs("PUT", [error(200, "InternalError")])
    assert server.pull(url, "mock")["check"]["problems"] == []
    bucket.fault = for_packs("GET", [(404, b"404 page not found", {})] * 6)
    assert server.backup(f"check {url} --content")["problems"] == []

    first = max(Path("mock/packs").iterdir(), key=lambda path: path.stat().st_size)
    put(server, "a", "second")
    # Otherwise the next restore point would also need the replaced version.
    server.run("gc --apply")
    for refusal in [error(507, "XMinioStorageFull"), error(403, "QuotaExceeded")]:
        bucket.fault = for_packs("PUT", [refusal])
        assert "the target is full" in server.pull(url, "mock", code=5 if refusal[0] == 507 else 4)
    server.pull(url, "mock")

    # One object cannot be read, because it is archived or its checksum fails. The check names it.
    def is_in_middle(request):
        return request.range().start <= 100_000 < request.range().stop

    shutil.copytree("mock/notes", "notes-before")
    for fault in [
        lambda _: error(403, "InvalidObjectState"),
        lambda request: is_in_middle(request) and (206, b"", {"Content-Length": 1}),
    ]:
        shutil.rmtree("mock/notes")
        shutil.copytree("notes-before", "mock/notes")
        bucket.fault = lambda request, path, fault=fault: path == first and request.command == "GET" and fault(request)
        assert f"packs/{first.name} is damaged" in server.backup(f"check {url} --content --at p1", 11)["problems"]
    assert server.pull(url, "mock", code=10)["check"]["failure"] is None
    server.with_secrets(f"meta restore --from {url} --data-dir ../from-mock")

    # A lock refuses deletes for a while, and afterwards the bucket only adds delete markers.
    age("mock", 2)
    assert "local file system" in server.backup(f"prune {url} --now", 4)
    bucket.fault = lambda request, _: request.command == "DELETE" and error(403, "ObjectLockedByBucketPolicy")
    pruned = server.backup(f"prune {url} --keep 1d")["pruned"]
    assert pruned["points"] == 2 and pruned["refused_files"] > 2 and first.exists(), pruned
    bucket.fault = lambda *_: None
    assert b"noncurrent versions" in on_terminal(server, f"backup prune {url} --key ../mock.key --yes")[1]
    assert not first.exists()


def check_commands(server):
    code, shown = on_terminal(server, "backup add disk")
    assert code == 0 and not shown.startswith(b"#"), "the hint comes first"
    Path("terminal.key").write_bytes(shown + b"Connection to a closed.\r\n")
    Path("disk.key").write_bytes(shown[shown.index(b"# A key file") :])
    for day in range(4):
        age("disk", 1)
        put(server, "a", f"day {day}")
        server.pull("../disk", "terminal", "--keep 4d --interval 1d --check-days 0")

    def ids():
        return [point["id"] for point in server.backup("list ../disk")["points"]]

    before = ids()
    assert server.backup(f"check ../disk --at {before[1]}")["point"].startswith("0000000002-")
    assert "no restore point" in server.backup("check ../disk --at p9", 3)
    assert "--keep" in server.backup("prune ../disk --keep-daily 3", 2)
    plan = server.backup("prune ../disk --keep 1d --keep-daily 1 --dry-run")["points"]
    assert [point["reasons"] for point in plan] == [[], [], ["boundary"], ["recent", "daily", "last-checked"]], plan
    for line in [f"forget ../disk --at {before[0]}", "prune ../disk --keep 1d"]:
        code, shown = on_terminal(server, f"backup {line} --key ../disk.key", b"n\n")
        assert code == 1 and b"[y/N]" in shown and ids() == before, shown
    assert b"ACTION" in shown.partition(b"[y/N]")[0], "`prune` shows its table before it asks"
    assert on_terminal(server, f"backup forget ../disk --at {before[2]} --key ../disk.key", b"y\n")[0] == 0
    sizes = {path: path.stat().st_size for path in Path("disk/packs").iterdir()}
    pruned = server.backup("prune ../disk --keep 1d --now")["pruned"]
    assert (
        pruned["deleted_bytes"] == sum(size for path, size in sizes.items() if not path.exists()) > 0
        and pruned["retired_bytes"] == 0
    ), pruned
    assert ids() == [before[1], before[3]]
    assert server.backup("check ../disk --content")["problems"] == []


def check_secret(server):
    line = "backup check ../disk --key ../disk.key"
    assert server.backup(line.removeprefix("backup "))["has_secret"] and not server.run(line)["has_secret"]
    assert "KVFS_CLUSTER_SECRET is not" in server.run(line, 4, KVFS_CLUSTER_SECRET="00" * 32)


def check_file_access(server):
    """A command by root leaves files that the service can read, and opens no existing file for writing."""
    for path in [Path("disk"), *Path("disk").rglob("*")]:
        os.chown(path, NOBODY, NOBODY)
    subprocess.run(
        ["strace", "-f", "-o", "trace", "-e", "trace=/^open", KVFS, "backup", "check", "disk", "--key", "disk.key"],
        check=True,
        umask=0o077,
    )
    assert {path.stat().st_uid for path in Path("disk").rglob("*")} == {NOBODY}
    opened = [line for line in Path("trace").read_text().splitlines() if "disk/packs/" in line]
    assert opened and all("O_RDONLY" in line for line in opened), opened


def check_newer_release(server):
    newest = max(Path("disk/points").iterdir())
    intact, notes = newest.read_bytes(), sorted(os.listdir("disk/notes"))
    for change in [{"level": 1000}, {"backup": "00"}, {"lists": "in another form"}]:
        rewrite("disk", newest, lambda point, change=change: point | change)
        for line in [
            "backup check ../disk",
            "backup prune ../disk --keep 1d",
            "cluster recover --from ../disk --rollback",
            "meta restore --from ../disk --data-dir ../newer",
        ]:
            assert "upgrade this program" in server.with_secrets(line, 4), (change, line)
        newest.write_bytes(intact)
    assert sorted(os.listdir("disk/notes")) == notes, "nothing is recorded as damage"


def check_all(server):
    for check in [check_bucket, check_commands, check_secret, check_file_access, check_newer_release]:
        check(server)
        print(check.__name__, "has passed")
