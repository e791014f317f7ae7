"""A command deletes its source only after a store has proved the copy, and no refusal of a copy is bypassed."""

import contextlib
import hashlib
import http.client
import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

from command_checks import BELOW_SERVER, S3, STORE, check, keys, put, run, run_checks, write

FOREIGN = "does not come from an S3 store"
SERVER = BELOW_SERVER.parent
PAGE = b"<!doctype html><title>Back soon</title>"

# The headers and the body with which something else than a store answers every request.
SITES = {
    "a maintenance page": ({"Content-Type": "text/html"}, PAGE),
    "a static file": ({"Content-Type": "text/html", "ETag": '"65a0f3c1-27"'}, PAGE),
    "a health check": ({"Content-Type": "text/plain"}, b"OK"),
    "an empty response": ({}, b""),
}
BUCKET_PAGE = (
    {"Content-Type": "text/html", "ETag": f'"{hashlib.md5(PAGE).hexdigest()}"', "x-amz-request-id": "1"},
    PAGE,
)


@contextlib.contextmanager
def proxy(answer=lambda _: None, change=lambda _, __, body: body):
    """Yields the variables for a proxy. It sends the page that `answer` returns, or else the store's response."""

    class Handler(BaseHTTPRequestHandler):
        def respond(self):
            sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if page := answer(self):
                status, headers, body = 200, page[0] | {"Content-Length": len(page[1])}, page[1]
            else:
                with contextlib.closing(http.client.HTTPConnection(urlsplit(STORE.url).netloc)) as store:
                    store.request(self.command, self.path, sent, dict(self.headers))
                    response = store.getresponse()
                    status, headers = response.status, {name.lower(): it for name, it in response.getheaders()}
                    headers.pop("transfer-encoding", None)
                    body = change(self, headers, response.read())
            self.send_response(status)
            for name, value in (headers | {"connection": "close"}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else body)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield STORE.as_own() | {"KVFS_ENDPOINT": f"http://127.0.0.1:{server.server_port}"}
        finally:
            server.shutdown()


@check
def a_move_to_a_website_keeps_its_file(b):
    write("dump.sql")
    for name, page in SITES.items():
        with proxy(lambda _, page=page: page) as variables:
            # An empty response passes for the headers of a bucket, so only the upload fails.
            run(f"mv dump.sql s3://{b}/", FOREIGN, code=5 if page[1] else 1, **variables)
        assert Path("dump.sql").exists(), name

    # Only the upload is answered by something else.
    for page in [*SITES.values(), BUCKET_PAGE, ({"ETag": f'"{"0" * 32}"'}, b"")]:
        with proxy(lambda request, page=page: request.command == "PUT" and page) as variables:
            run(f"mv dump.sql s3://{b}/", FOREIGN, code=1, **variables)
        assert Path("dump.sql").exists(), page


@check
def an_unconfirmed_completion_or_copy_keeps_its_source(b):
    def is_commit(request):
        return "x-amz-copy-source" in request.headers or (request.command == "POST" and "uploadId" in request.path)

    put(b, "original")
    Path("large").write_bytes(bytes(17 << 20))
    with proxy(lambda request: is_commit(request) and SITES["a maintenance page"]) as variables:
        run(f"mv large s3://{b}/", FOREIGN, code=1, **variables)
        run(f"mv s3://{b}/original s3://{b}/copy", FOREIGN, code=1, **variables)
    assert Path("large").exists() and keys(b) == ["original"]


@check
def no_command_takes_a_website_for_a_store(b):
    write("file")
    put(b, "key")
    for page in SITES.values():
        with proxy(lambda _, page=page: page) as variables:
            url = variables["KVFS_ENDPOINT"]
            lines = [f"put {Path('file').resolve()} {b}/key", f"get {b}/key", f"stat {b}/key", f"rm {b}/key", "mb new"]
            for line in lines:
                run(line, FOREIGN, code=5, **variables)
                # On a server, these commands use the native API.
                run(f"{line} --endpoint {url} --client kvfs-data/client.toml", FOREIGN, code=5, cwd=SERVER)
            run("ready", FOREIGN, code=5, **variables)
            aws = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
            run(f"import --from {url} s3://{b}", FOREIGN, code=5, **aws)
            run(f"mirror --once --from {STORE.url}/{b} --to {url}/{b}", FOREIGN, code=5, **aws)


@check
def a_store_is_recognized_without_its_request_id(b):
    def hide(_, headers, body):
        for name in [name for name in headers if name.startswith("x-amz-")]:
            del headers[name]
        return body

    Path("page.html").write_bytes(PAGE)
    with proxy(change=hide) as variables:
        for line in [f"mv page.html s3://{b}/a", f"tag {b}/a k=v", f"mv s3://{b}/a s3://{b}/b", f"mv s3://{b}/b back"]:
            run(line, **variables)
    assert Path("back").read_bytes() == PAGE and not keys(b)


@check
def a_changed_download_keeps_its_object(b):
    put(b, "by-etag", body="content")
    upload = dict(Bucket=b, Key="by-parts")
    upload["UploadId"] = S3.create_multipart_upload(**upload)["UploadId"]
    parts = [
        {"PartNumber": number, "ETag": S3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
        for number, body in [(1, bytes((5 << 20) + 1)), (2, b"content")]
    ]
    S3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    # With SSE-KMS, an ETag need not be an MD5.
    S3.put_object(
        Bucket=b, Key="by-checksum", Body="content", ChecksumAlgorithm="CRC32", ServerSideEncryption="aws:kms"
    )

    with proxy(change=lambda _, __, body: body.replace(b"content", b"CONTENT")) as variables:
        for key in keys(b):
            run(f"mv s3://{b}/{key} {key}", "a proxy has changed the download", code=1, **variables)
    assert len(keys(b)) == 3 and not os.listdir()
    run(f"mv -r s3://{b} .", "moved 3")


@check
def a_weak_etag_stops_no_move(b):
    def weaken(request, headers, body):
        if request.command in ("GET", "HEAD") and "etag" in headers:
            headers["etag"] = "W/" + headers["etag"]
        return body

    put(b, "notes.txt", "draft")
    with proxy(change=weaken) as variables:
        run(f"mv s3://{b}/notes.txt saved/", **variables)
        run(f"mv s3://{b}/draft s3://{b}/final", **variables)
    assert Path("saved/notes.txt").exists() and keys(b) == ["final"]


def deny(bucket, **statement):
    statement = dict(Effect="Deny", Principal="*", Resource=f"arn:aws:s3:::{bucket}/*") | statement
    S3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(dict(Version="2012-10-17", Statement=[statement])))


@check
def a_deny_is_final_for_cp(b):
    write("tree/plain", os.fsdecode(b"tree/caf\xe9"))
    deny(b, Action="s3:PutObject", Condition={"Null": {"s3:x-amz-server-side-encryption": "true"}})
    run(f"cp {Path('tree/plain').resolve()} s3://{b}/", "AccessDenied", code=1, cwd=SERVER)
    run(f"cp -r {Path('tree').resolve()} s3://{b}/", "2 failed", code=1, cwd=SERVER)
    assert run(f"ls {b}", cwd=SERVER) == ""


@check
def a_deny_is_final_for_put(b):
    write("file")
    file = Path("file").resolve()
    deny(b, Action=["s3:Put*"], Resource=f"arn:aws:s3:::{b}/closed/*")
    run(f"put {file} {b}/closed/a", "AccessDenied", code=4, cwd=SERVER)
    run(f"put {file} {b}/closed/a --chunk-mode cdc", "denies some uploads", code=4, cwd=SERVER)
    run(f"put {file} {b}/open/a", cwd=SERVER)
    assert keys(b) == ["open/a"]

    # A policy that denies no upload leaves the native API to `put`.
    deny(b, Action="s3:DeleteObject")
    assert json.loads(run(f"put {file} {b}/native --chunk-mode cdc --json", cwd=SERVER))["version"]


run_checks()
