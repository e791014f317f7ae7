"""Requests that must not end a server or use up its memory. The argument selects a check."""

import base64
import contextlib
import datetime
import http.client
import http.server
import json
import os
import re
import resource
import socket
import subprocess
import sys
import threading
import urllib.parse
from collections.abc import Callable
from pathlib import Path

import boto3
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from machines import ROOT, Machine
from stores import KVFS, free_address, until

ROOT_KEY = Credentials(ROOT["KVFS_ROOT_USER"], ROOT["KVFS_ROOT_PASSWORD"])
CONNECTIONS = 1000
MOST_MIB = 100
FORM = "multipart/form-data; boundary=b"
URL_ENCODED = {"Content-Type": "application/x-www-form-urlencoded"}

# The server runs as `minio`, because it then has the most routes.
server = Machine(
    "one",
    1,
    MINIO_ROOT_USER=ROOT_KEY.access_key,
    MINIO_ROOT_PASSWORD=ROOT_KEY.secret_key,
    KVFS_MEMORY="256MiB",
    KVFS_CLUSTER_TLS="false",
)
server.binary = os.path.abspath("minio")
os.symlink(KVFS, server.binary)
HOST = server.place.s3


def start() -> None:
    server.start()
    until(lambda: send("GET", "/readyz")[0] == 200 and server.store().s3.list_buckets())


def send(method: str, path: str, body: str = "", headers: dict[str, str] | None = None) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection(HOST, timeout=100)) as connection:
        connection.request(method, path, body.encode(), headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")


def signed(method: str, path: str, body: str, key: Credentials) -> dict[str, str]:
    """Returns the headers that sign a request with its body."""
    request = AWSRequest(method, f"http://{HOST}{path}", data=body.encode())
    S3SigV4Auth(key, "s3", "us-east-1").add_auth(request)
    return dict(request.headers)


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), timeout=100)


def head(line: str, length: int | None, headers: dict[str, str]) -> bytes:
    framing = {"Transfer-Encoding": "chunked"} if length is None else {"Content-Length": length}
    lines = [f"{name}: {value}\r\n" for name, value in ({"Host": HOST} | framing | headers).items()]
    return f"{line} HTTP/1.1\r\n{''.join(lines)}\r\n".encode()


def field(name: str, value: str) -> str:
    return f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'


def web_identity(token: str) -> tuple[int, str]:
    form = dict(Action="AssumeRoleWithWebIdentity", WebIdentityToken=token, RoleSessionName="job")
    return send("POST", "/", urllib.parse.urlencode(form), URL_ENCODED)


def jwt(header: str, claims: str) -> str:
    return ".".join(base64.urlsafe_b64encode(it.encode()).decode().rstrip("=") for it in (header, claims, "x"))


def nested(levels: int, brackets: int) -> str:
    """Returns JSON in which each level is hidden in a string, which serde_json parses again for this key."""
    text = "0"
    for _ in range(levels):
        inner = text.replace("\\", "\\u005c").replace('"', "\\u0022")
        text = "[" * brackets + f'{{"$serde_json::private::RawValue":"{inner}"}}' + "]" * brackets
    return text


class Provider(http.server.BaseHTTPRequestHandler):
    """An OIDC provider with an issuer for each path, whose key set is `keys`."""

    keys = (200, "")

    def do_GET(self) -> None:
        issuer = f"http://{self.headers['Host']}/{self.path.split('/')[1]}"
        discovery = json.dumps(dict(issuer=issuer, jwks_uri=f"{issuer}/keys"))
        status, text = self.keys if self.path.endswith("/keys") else (200, discovery)
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        pass


def check_nested_json() -> None:
    provider = free_address()
    mock = http.server.ThreadingHTTPServer(("127.0.0.1", int(provider.split(":")[1])), Provider)
    threading.Thread(target=mock.serve_forever, daemon=True).start()
    server.store().s3.create_bucket(Bucket="docs")
    root = dict(aws_access_key_id=ROOT_KEY.access_key, aws_secret_access_key=ROOT_KEY.secret_key)
    iam = boto3.client("iam", endpoint_url=f"http://{HOST}", **root)
    iam.create_user(UserName="nobody")
    created = iam.create_access_key(UserName="nobody")["AccessKey"]
    powerless = Credentials(created["AccessKeyId"], created["SecretAccessKey"])
    issuers = (f"http://{provider}/{nth}" for nth in range(100))

    def call(method: str, path: str, key: Credentials) -> Callable[[str], tuple[int, str]]:
        return lambda text: send(method, path, text, signed(method, path, text, key))

    def post_policy(text: str) -> tuple[int, str]:
        policy = base64.b64encode(text.encode()).decode()
        time = datetime.datetime.now(datetime.timezone.utc).strftime("%Y%m%dT%H%M%SZ")
        request = AWSRequest()
        request.context["timestamp"] = time
        signer = SigV4Auth(powerless, "s3", "us-east-1")
        fields = {"key": "k", "policy": policy, "x-amz-algorithm": "AWS4-HMAC-SHA256", "x-amz-date": time}
        fields |= {"x-amz-credential": signer.scope(request), "x-amz-signature": signer.signature(policy, request)}
        body = "".join(field(*it) for it in (fields | {"file": ""}).items()) + "--b--\r\n"
        return send("POST", "/docs", body, {"Content-Type": FORM})

    def from_provider(status: int, text: str) -> tuple[int, str]:
        issuer = next(issuers)
        Provider.keys = (200, json.dumps(dict(keys=[dict(kty="OKP", crv="Ed25519", kid="old", x="A" * 43)])))
        command = [
            KVFS,
            "oidc",
            "add",
            issuer,
            "--client-id=kvfs",
            "--allow-http",
            "--no-console",
            f"--group={Path(issuer).name}=readonly",
        ]
        subprocess.run(command, env=server.store().as_own(), stdout=subprocess.DEVNULL, check=True)
        Provider.keys = (status, text)
        # A new process has no cached keys.
        server.kill()
        start()
        return web_identity(jwt('{"alg":"RS256","kid":"new"}', json.dumps(dict(iss=issuer, aud="kvfs"))))

    entry_points = {
        "token header": lambda text: web_identity(jwt(text, "{}")),
        "token claims": lambda text: web_identity(jwt('{"alg":"RS256"}', f'{{"a":{text}}}')),
        "metrics token": lambda text: send(
            "GET", "/minio/v2/metrics/cluster", headers={"Authorization": f"Bearer {jwt('{}', text)}"}
        ),
        "form policy": post_policy,
        "repair plan": call("POST", "/v1/admin/repair/plan", powerless),
        "canned policy": call("PUT", "/minio/admin/v3/add-canned-policy?name=p", ROOT_KEY),
        "group members": call("PUT", "/minio/admin/v3/update-group-members", ROOT_KEY),
        "key set": lambda text: from_provider(200, f'{{"keys":[{text}]}}'),
        "error of a provider": lambda text: from_provider(500, text),
    }
    failed = []
    for name, request in entry_points.items():
        for text in nested(55, 120), f'{{"Statement":{nested(55, 121)}}}':
            try:
                status, response = request(text)
                assert status in (400, 403), (name, status, response[:500])
            except ConnectionError:
                failed.append((name, server.process.wait(100)))
                start()
    assert not failed, f"the server has ended: {failed}"


def memory_mib(name: str) -> int:
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(re.search(rf"{name}:\s*(\d+)", status)[1]) >> 10


def has_read_all(address: str) -> bool:
    """Returns whether the kernel has no more bytes for the server at this address."""
    port = f":{int(address.split(':')[1]):04X}"
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, _, queues, *_ = line.split()
        unsent, unread = (int(it, 16) for it in queues.split(":"))
        if (local.endswith(port) and unread) or (remote.endswith(port) and unsent):
            return False
    return True


def create_public_bucket() -> None:
    """Creates the bucket `drop`, to which everybody may upload."""
    s3 = server.store().s3
    s3.create_bucket(Bucket="drop")
    with contextlib.suppress(s3.exceptions.ClientError):
        s3.delete_public_access_block(Bucket="drop")
    statement = dict(Effect="Allow", Principal="*", Action="s3:PutObject", Resource="arn:aws:s3:::drop/*")
    s3.put_bucket_policy(Bucket="drop", Policy=json.dumps(dict(Statement=[statement])))


def check_unfinished_requests() -> None:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    server.store().s3.create_bucket(Bucket="docs")
    create_public_bucket()

    def unfinished(line: str, length: int, headers: dict[str, str] | None = None, begin: str = "") -> bytes:
        return head(line, length, headers or {}) + begin.encode().ljust(length - 10, b"x")

    def forged(line: str) -> bytes:
        return unfinished(line, 131_000, signed(*line.split(), "", Credentials(ROOT_KEY.access_key, "forged")))

    routes = {
        "ZIP form": unfinished("POST /v1/session/zip", 1_000_000),
        "ZIP form in tiny chunks": head("POST /v1/session/zip", None, {}) + b"1\r\nx\r\n" * 1000,
        "sign-in": unfinished("POST /v1/session", 16_000),
        "single sign-on": unfinished("POST /v1/session/provider", 16_000),
        "STS": unfinished("POST /", 131_000, URL_ENCODED),
        "POST form": unfinished("POST /docs", 65_000, {"Content-Type": FORM}, field("policy", "")),
        "DeleteObjects": unfinished("POST /docs?delete", 200_000),
        "PutObject": unfinished("PUT /docs/k", 200_000),
        "public PutObject": unfinished("PUT /drop/k", 200_000),
        "short public PutObject": unfinished("PUT /drop/k", 16_000),
        "public POST form": unfinished(
            "POST /drop", 200_000, {"Content-Type": FORM}, field("key", "k") + field("file", "")
        ),
        "admin API": forged("POST /v1/admin/repair/plan"),
        "backup API": unfinished("POST /v1/backup", 65_000, {"Authorization": "Bearer forged"}),
        "MinIO's API": forged("PUT /minio/admin/v3/add-canned-policy?name=p"),
        "native API": unfinished("PUT /v1/o/docs/k", 200_000),
        "cluster port": unfinished("POST /v1/coord/raft", 200_000),
        "long header": head("POST /", 1, {"a": "x" * 60_000})[:-4],
    }
    added = {}
    for name, request in routes.items():
        address = server.place.cluster if name == "cluster port" else HOST
        # Start anew, because the allocator would reuse the memory of the previous route.
        server.kill()
        start()
        Path(f"/proc/{server.process.pid}/clear_refs").write_text("5")
        idle = memory_mib("VmRSS")
        with contextlib.ExitStack() as held:
            for _ in range(CONNECTIONS):
                with contextlib.suppress(ConnectionError):
                    held.enter_context(connect(address)).sendall(request)
            until(lambda address=address: has_read_all(address))
            added[name] = memory_mib("VmHWM") - idle
            print(f"{name}: {added[name]} MiB")
            check_sign_in()
    assert max(added.values()) <= MOST_MIB, added


def check_sign_in() -> None:
    """A sign-in gets through, and so do longer bodies, which need memory of the budget."""
    credentials = json.dumps(dict(id=ROOT_KEY.access_key, secret=ROOT_KEY.secret_key))
    status, response = send("POST", "/v1/session", credentials)
    assert status == 200, response
    form = dict(session=json.loads(response)["session"], bucket="docs", padding="x" * 500_000)
    status, response = send("POST", "/v1/session/zip", urllib.parse.urlencode(form))
    assert status == 200, response
    assert "InvalidIdentityToken" in web_identity("x" * 19_000)[1]


def check_surplus_requests() -> None:
    """The oldest unfinished body gets 503, and the uploads of known callers do not count."""
    s3 = server.store().s3
    s3.create_bucket(Bucket="docs")
    for line, expected in ("POST /v1/session/zip", "try again"), ("POST /docs?delete", "<Code>SlowDown<"):
        with contextlib.ExitStack() as held:
            connections = []
            for _ in range(20):
                # A connection that stays silent for long is closed, so each is opened when it is needed.
                connections.append(held.enter_context(connect(HOST)))
                connections[-1].sendall(head(line, 1_000_000, {}) + b"x" * 999_990)
                until(lambda: has_read_all(HOST))
            response = http.client.HTTPResponse(connections[0])
            connections[0].sendall(b"x" * 10)
            response.begin()
            assert response.status == 503 and expected in response.read().decode(), (line, response.status)

    large = "x" * (20 << 20)
    s3.put_object(Bucket="docs", Key="signed", Body=large)
    create_public_bucket()
    assert send("PUT", "/drop/k", large)[0] == 200
    form = field("key", "form") + field("file", large) + "--b--\r\n"
    assert send("POST", "/drop", form, {"Content-Type": FORM})[0] == 204


def check_short_fields() -> None:
    """A complete form takes little more memory than its text."""
    Path(f"/proc/{server.process.pid}/clear_refs").write_text("5")
    idle = memory_mib("RssAnon") + memory_mib("RssFile")
    assert send("POST", "/v1/session/zip", "a&" * 500_000)[0] == 400
    assert memory_mib("VmHWM") - idle < 16, memory_mib("VmHWM") - idle
    status, response = send("POST", "/", "&".join(f"{nth}" for nth in range(20_000)), URL_ENCODED)
    assert status == 400 and "more than 1000 parameters" in response, response


def check_early_refusals() -> None:
    server.store().s3.create_bucket(Bucket="docs")
    first_lines = {}
    for line in "POST /docs?delete", "POST /", "POST /v1/session", "POST /v1/session/zip":
        with connect(HOST) as connection:
            connection.sendall(head(line, 1 << 30, {"Expect": "100-continue"}))
            first_lines[line] = connection.makefile().readline().strip()
    assert set(first_lines.values()) == {"HTTP/1.1 400 Bad Request"}, first_lines

    assert "RequestHeaderSectionTooLarge" in send("GET", "/docs", headers={"a": "x" * 60_000})[1]
    assert send("GET", "/docs", headers={"a": "x" * 200_000})[0] == 431


def check_newer_elements() -> None:
    s3 = server.store().s3
    s3.create_bucket(Bucket="docs", ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket="docs", Key="k")
    lock = "ObjectLockConfiguration/<ObjectLockEnabled>Enabled</ObjectLockEnabled>/Rule/DefaultRetention"
    rule = "ReplicationConfiguration/Rule/<Destination><Bucket>arn:kvfs:s3:::b</Bucket></Destination>/Filter"
    queue = "NotificationConfiguration/QueueConfiguration/<Queue>arn:kvfs:sqs:::hook</Queue>/Event"
    cases = [
        ("/docs/k?retention", "Retention/EventHold", "ON"),
        ("/docs/k?retention", "Retention/EventHoldDuration/Days", "1"),
        ("/docs?object-lock", f"{lock}/DefaultEventHold/Days", "1"),
        ("/docs?replication", f"{rule}/Not/Prefix", "a"),
        ("/docs?replication", f"{rule}/And/Not/Prefix", "a"),
        ("/docs?notification", queue, "s3:LifecycleExpiration:*"),
        ("/docs?notification", queue, "s3:LifecycleExpiration:Delete"),
    ]
    statuses = []
    for path, steps, document in cases:
        # A step is the name of a parent, or a complete sibling.
        for step in reversed(re.split("(?<!<)/", steps)):
            document = step + document if step.startswith("<") else f"<{step}>{document}</{step}>"
        statuses.append(send("PUT", path, document, signed("PUT", path, document, ROOT_KEY))[0])
    assert set(statuses) == {501}, statuses


start()
globals()[f"check_{sys.argv[1]}"]()
