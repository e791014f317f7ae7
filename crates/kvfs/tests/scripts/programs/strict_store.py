"""A store in memory that has the rules of other stores. It checks no signatures.

| Rule | Effect | As in |
|---|---|---|
| lock | each put and part needs Content-MD5 | AWS with a default retention |
| kms | all objects are encrypted, and ETags are no hashes | AWS with SSE-KMS |
| archive | objects cannot be read | AWS with Glacier |
| short metadata | user metadata has at most 2 KiB | AWS |
| no tags | tags are refused | R2 |
| known parameters | a list with an unknown parameter is refused | R2 |
| encoded words | user metadata that is not ASCII is returned as in RFC 2047 | AWS |
| versioning | the bucket reports versioning, although this store keeps no old versions | AWS |
| even parts | all parts but the last have one length, and the last is not longer | R2 |
| folders | `logs/a` is listed before `logs.txt` | SeaweedFS |
| replacing | a put of `a/b` removes `a` | SeaweedFS |
| hiding | `a/b` is not listed while `a` exists | MinIO |
"""

import base64
import contextlib
import hashlib
import os
import re
import threading
import types
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from stores import Store

KEPT = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-meta-",
)
PAGE = 4
LIST_PARAMETERS = {"list-type", "prefix", "delimiter", "max-keys", "encoding-type", "continuation-token", "start-after"}


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def log_message(self, *_):
        pass

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def reply(self, status, body="", headers=None):
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for name, value in {"content-length": len(body), "x-amz-request-id": "strict", **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def refuse(self, status, code, headers=None):
        self.reply(status, f"<Error><Code>{code}</Code><Message>No.</Message></Error>", headers)

    def do_GET(self):
        path, _, query = self.path.partition("?")
        self.query = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
        self.body, self.store = self.rfile.read(int(self.headers.get("content-length", 0))), self.server.store
        bucket, _, key = urllib.parse.unquote(path[1:]).partition("/")
        self.objects, self.rules = self.store.buckets.setdefault(bucket, {}), self.store.rules
        if fault := self.store.fault(self.command, key, self.query):
            return self.refuse(*fault)
        if self.store.refuses(self.command, key):
            return self.refuse(403, "AccessDenied")
        if "no tags" in self.rules and ("tagging" in self.query or "x-amz-tagging" in self.headers):
            return self.refuse(501, "NotImplemented")
        if not key:
            return self.bucket()
        if self.command == "DELETE" and "tagging" not in self.query:
            (self.store.uploads if "uploadId" in self.query else self.objects).pop(
                self.query.get("uploadId", key), None
            )
            return self.reply(204)
        return self.read(key) if self.command in ("GET", "HEAD") or "tagging" in self.query else self.write(key)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

    def bucket(self):
        if "versioning" in self.rules and "versioning" in self.query:
            return self.reply(200, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
        if "list-type" not in self.query:
            return self.refuse(501, "NotImplemented") if self.query else self.reply(200)
        if "known parameters" in self.rules and not LIST_PARAMETERS.issuperset(self.query):
            return self.refuse(501, "NotImplemented")
        order = (lambda key: key.split("/")) if "folders" in self.rules else str
        after, objects = bytes.fromhex(self.query.get("continuation-token", "")).decode(), dict(self.objects)
        keys = sorted(
            (it for it in objects if it.startswith(self.query.get("prefix", "")) and order(it) > order(after)),
            key=order,
        )
        keys = [it for it in keys if "hiding" not in self.rules or it.rpartition("/")[0] not in objects]
        text = f"<EncodingType>url</EncodingType><IsTruncated>{str(len(keys) > PAGE).lower()}</IsTruncated>"
        if len(keys) > PAGE:
            text += f"<NextContinuationToken>{keys[PAGE - 1].encode().hex()}</NextContinuationToken>"
        for key in keys[:PAGE]:
            text += f"<Contents><Key>{urllib.parse.quote(key)}</Key><ETag>{objects[key].headers['etag']}</ETag><Size>{len(objects[key].body)}</Size>"
            text += "<LastModified>2020-01-01T00:00:00.000Z</LastModified></Contents>"
        return self.reply(200, f"<ListBucketResult>{text}</ListBucketResult>")

    def read(self, key):
        if not (found := self.objects.get(key)):
            return self.refuse(404, "NoSuchKey")
        if "tagging" in self.query:
            if self.command != "GET":
                found.tags = (
                    [(tag[0].text, tag[1].text or "") for tag in ElementTree.fromstring(self.body)[0]]
                    if self.body
                    else []
                )
            tags = "".join(
                f"<Tag><Key>{escape(name)}</Key><Value>{escape(value)}</Value></Tag>" for name, value in found.tags
            )
            return self.reply(200, f"<Tagging><TagSet>{tags}</TagSet></Tagging>")
        if "archive" in self.rules and self.command == "GET":
            return self.refuse(403, "InvalidObjectState")
        if wanted := re.match(r"bytes=(\d+)-(\d+)", self.headers.get("range", "")):
            return self.reply(206, found.body[int(wanted[1]) : int(wanted[2]) + 1], found.headers)
        return self.reply(200, found.body, found.headers | {"x-amz-tagging-count": len(found.tags)})

    def write(self, key):
        md5, digest = hashlib.md5(self.body), self.headers["content-md5"]
        if self.command == "PUT" and "lock" in self.rules and not digest:
            return self.refuse(400, "InvalidRequest")
        if digest and base64.b64decode(digest) != md5.digest():
            return self.refuse(400, "BadDigest")
        headers = {name.lower(): value for name, value in self.headers.items() if name.lower().startswith(KEPT)}
        if (
            "short metadata" in self.rules
            and sum(len(name + value) - len(KEPT[-1]) for name, value in headers.items() if KEPT[-1] in name) > 2048
        ):
            return self.refuse(400, "MetadataTooLarge")
        if "encoded words" in self.rules:
            headers |= {
                name: encoded_word(value) for name, value in headers.items() if KEPT[-1] in name and not value.isascii()
            }
        said = {"etag": f'"{md5.hexdigest()}"'}
        if "kms" in self.rules:
            said = {"etag": f'"{os.urandom(16).hex()}"', "x-amz-server-side-encryption": "aws:kms"}
        tags = urllib.parse.parse_qsl(self.headers.get("x-amz-tagging", ""), keep_blank_values=True)
        new = types.SimpleNamespace(body=self.body, headers=headers | said, tags=tags, parts={})

        if "uploads" in self.query:
            upload = os.urandom(8).hex()
            self.store.uploads[upload] = new
            return self.reply(
                200, f"<InitiateMultipartUploadResult><UploadId>{upload}</UploadId></InitiateMultipartUploadResult>"
            )
        if "partNumber" in self.query:
            self.store.uploads[self.query["uploadId"]].parts[int(self.query["partNumber"])] = self.body
            return self.reply(200, "", said)
        if "uploadId" in self.query:
            new = self.store.uploads[self.query["uploadId"]]
            parts = [part for _, part in sorted(new.parts.items())]
            if "even parts" in self.rules and (len(set(map(len, parts[:-1]))) > 1 or len(parts[-1]) > len(parts[0])):
                return self.refuse(400, "InvalidPart")
            new.body, new.headers["etag"] = b"".join(parts), f'{said["etag"][:-1]}-{len(parts)}"'
        if "replacing" in self.rules:
            self.objects.pop(key.rpartition("/")[0], None)
        self.objects[key] = new
        if "uploadId" in self.query:
            result = (
                f"<CompleteMultipartUploadResult><ETag>{new.headers['etag']}</ETag></CompleteMultipartUploadResult>"
            )
            return self.reply(200, result, said)
        return self.reply(200, "", said)


def encoded_word(text):
    return f"=?UTF-8?B?{base64.b64encode(text.encode()).decode()}?="


def start(*rules):
    """Returns the store. A test can change its `rules`, its `buckets`, and the requests that it `refuses`.

    Its `fault` gets the method, the key and the query of each request, and can return the status, the code and the headers of an error.
    """
    ThreadingHTTPServer.request_queue_size = 128
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    store = server.store = Store(f"http://127.0.0.1:{server.server_port}", "strict", "strict-secret")
    store.rules, store.buckets, store.uploads, store.refuses = set(rules), {}, {}, lambda *_: False
    store.fault = lambda *_: None
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return store
