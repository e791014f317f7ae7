"""All routes of a server, and the ways in which a request to them can carry a credential.

The routes are read from the source, so that a new one is tried without a change here.
"""

import base64
import collections
import http.client
import json
import os
import re
import time
import urllib.parse

from botocore import auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

Route = collections.namedtuple("Route", "api method target body", defaults=[b""])
ENDED_CODES = re.compile(b"<Code>(InvalidAccessKeyId|InvalidToken|SignatureDoesNotMatch|InvalidClientTokenId)<")
PUBLIC = re.compile("/(healthz|readyz|ui/|minio/health/.*|v1/health/serving|v1/session)")
PROBE = Route("s3", "GET", "/")


def source(path):
    with open(f"{os.environ['MANUAL']}/../crates/{path}") as file:
        return file.read()


def variants(path, name):
    return set(
        re.findall(r"^    (\w+)", re.search(rf"enum {name} {{\n(.*?)\n}}", source(path), re.DOTALL)[1], re.MULTILINE)
    )


def s3_routes():
    text = source("gateway/s3-wire/src/operation.rs")
    rows = re.findall(r'\(Method::(\w+), On::(\w+), "([\w-]*)", Operation::(\w+)', text)
    operations = set(
        re.findall(r"^    (\w+),$", re.search(r"\noperations! {(.*?)\n}", text, re.DOTALL)[1], re.MULTILINE)
    )
    # A copy has the route of a put, and a preflight has no credential.
    assert operations - {row[3] for row in rows} == {"CopyObject", "UploadPartCopy", "Preflight"}
    values = {"list-type": "2", "uploadId": "1"}
    for method, on, selecting, name in rows:
        path = {"Service": "/", "Bucket": "/data", "Object": "/data/k"}[on]
        query = f"?{selecting}={values.get(selecting, '')}" if selecting else ""
        yield Route("form" if name == "PostObject" else "s3", method, path + query)


def iam_routes():
    names = re.findall(r'^    "(?:iam|sts)" (\w+) ', source("gateway/iam/src/actions.rs"), re.MULTILINE)
    assert len(names) > 70
    # These actions take an OIDC token, and ignore the signature.
    unsigned = "AssumeRoleWithClientGrants", "AssumeRoleWithWebIdentity"
    return [Route("iam", "POST", "/", f"Action={name}".encode()) for name in names if name not in unsigned]


def other_routes():
    signed = json.loads(source("../docs/openapi.json"))["paths"]
    for method, path in re.findall(r"^route server (\w+) (\S+)$", source("kvfs/tests/interface.txt"), re.MULTILINE):
        if path.startswith(("/v1/admin/", "/v1/coord/admin/")) or path == "/metrics":
            yield Route("metrics" if path == "/metrics" else "admin", method, re.sub("{.*?}", "x", path))
            if path.startswith("/v1/admin/") and method.lower() in signed.get(path, {}):
                yield Route("signed-admin", method, path)
        elif path == "/v1/session/zip":
            yield Route("zip", method, path)
        elif path == "/v1/session/link":
            yield Route("console", method, path, b'{"path": "/data/k", "seconds": 60}')
        elif re.match("/v1/(b|o|list)(/|$)", path):
            yield Route("native", method, path.format(bucket="data", key="k"))
        elif path != "/v1/backup":  # It takes only a key file, which offsite.py revokes.
            assert PUBLIC.fullmatch(path), f"say which credentials {path} takes"


ROUTES = [*s3_routes(), *iam_routes(), *other_routes()]


def send(address, method, target, body=b"", headers=None):
    connection = http.client.HTTPConnection(address, timeout=120)
    try:
        connection.request(method, target, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def is_ended(route, status, body):
    """Returns whether a response refuses the credential itself, and not only the request."""
    if route.method == "HEAD":
        return status in (400, 401, 403)
    return status == 401 or status in (400, 403) and bool(ENDED_CODES.search(body))


class Key:
    """An access key, or temporary credentials. Routes take turns in the forms of the signature."""

    apis, probe = ("s3", "form", "iam", "signed-admin"), PROBE

    def __init__(self, *parts):
        self.parts = parts

    def send(self, address, route, turn=0):
        credentials = Credentials(*self.parts)
        request = AWSRequest(route.method, f"http://{address}{route.target}", data=route.body)
        if route.api == "form":
            return self.post(address, route, request, credentials)
        if route.api == "iam":
            signer = auth.SigV4Auth(credentials, "iam", "us-east-1")
        else:
            signers = [auth.S3SigV4Auth, auth.S3SigV4QueryAuth, auth.HmacV1Auth, auth.HmacV1QueryAuth]
            old = turn % 4 > 1
            signer = signers[turn % 4](*([credentials] if old else [credentials, "s3", "us-east-1"]))
        signer.add_auth(request)
        return send(address, route.method, request.url.split(address, 1)[1], route.body, dict(request.headers))

    def post(self, address, route, request, credentials):
        expiration = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 600))
        request.context["s3-presign-post-policy"] = {
            "expiration": expiration,
            "conditions": [{"key": "k"}, {"bucket": "data"}],
        }
        request.context["s3-presign-post-fields"] = {"key": "k"}
        auth.S3SigV4PostAuth(credentials, "s3", "us-east-1").add_auth(request)
        fields = [*request.context["s3-presign-post-fields"].items(), ("file", "x")]
        body = "".join(
            f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields
        )
        return send(
            address,
            "POST",
            route.target,
            f"{body}--b--\r\n".encode(),
            {"Content-Type": "multipart/form-data; boundary=b"},
        )


class Bearer:
    """A session of the console, or the admin token."""

    def __init__(self, token):
        self.token = token
        is_session = token.startswith("kvfs-session.")
        self.apis = ("s3", "form", "iam", "admin", "console", "zip", "native") if is_session else ("admin", "metrics")
        self.probe = PROBE if is_session else Route("admin", "GET", "/v1/admin/keys")

    def send(self, address, route, _turn=0):
        if route.api == "zip":
            form = urllib.parse.urlencode({"session": self.token, "bucket": "data"}).encode()
            return send(
                address, route.method, route.target, form, {"Content-Type": "application/x-www-form-urlencoded"}
            )
        return send(address, route.method, route.target, route.body, {"Authorization": f"Bearer {self.token}"})


class SignInLink:
    """A link of `kvfs ui`. It has one route, and lasts two minutes."""

    apis, probe = (), Route("console", "POST", "/v1/session")

    def __init__(self, token):
        self.token = token

    def may_have_expired(self):
        return time.time() + 30 > int(self.token.split(".")[-2])

    def send(self, address, route, _turn=0):
        status, body = send(address, route.method, route.target, json.dumps({"link": self.token}).encode())
        # Only a link that has not ended gets this refusal.
        return 200 if b"already used" in body else status, body


class Url:
    """A URL that was signed for one route and one host."""

    apis = ()

    def __init__(self, url, host):
        parts = urllib.parse.urlsplit(url)
        self.probe, self.host = Route("s3", "GET", f"{parts.path}?{parts.query}"), host

    def send(self, address, route, _turn=0):
        return send(address, route.method, route.target, headers={"Host": self.host})


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
