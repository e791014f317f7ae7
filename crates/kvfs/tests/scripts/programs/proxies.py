"""boto3 and a page in Chromium use the store through the proxies of the manual, over TLS."""

import contextlib
import gzip
import http.client
import http.server
import json
import os
import pathlib
import queue
import re
import socket
import ssl
import subprocess
import threading
import time

import boto3
from botocore.config import Config

HERE = pathlib.Path.cwd()
STORE = os.environ["AWS_ENDPOINT_URL"].removeprefix("http://")
CLIENT = "127.0.0.9"
PAGE = """<!doctype html><script type="module">
const { put, form } = %s, found = {};
try {
  found.put = (await fetch(put, { method: "PUT", body: "by put", headers: { "Content-Type": "text/plain" } })).status;
  const data = new FormData();
  for (const [name, value] of Object.entries(form.fields)) data.append(name, value);
  data.append("file", new File(["by form"], "a b+\\u00fc#1.txt"));
  found.location = (await fetch(form.url, { method: "POST", body: data })).headers.get("Location");
  found.opened = await (await fetch(found.location)).text();
} catch (error) { found.error = String(error); }
fetch("/", { method: "POST", body: JSON.stringify(found) });
</script>"""


def configurations(language, port):
    """Returns the blocks of the manual, with the addresses and files of this run."""
    manual = (pathlib.Path(os.environ["MANUAL"]) / "operations/deploy/behind-a-reverse-proxy.md").read_text()
    blocks = re.findall(f"```{language}\n(.*?)```", manual, re.S)
    blocks = [block.replace("127.0.0.1:9000", STORE) for block in blocks]
    blocks = [re.sub(r":?\b443\b", f"127.0.0.1:{port}", block) for block in blocks]
    return [re.sub("/etc/(ssl/kvfs|traefik)", str(HERE), block) for block in blocks]


def nginx(port):
    (block,) = configurations("nginx", port)
    places = "".join(f"{name}_temp_path {HERE};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (HERE / "nginx.conf").write_text(
        f"daemon off; pid nginx.pid; events {{}} http {{ access_log off; {places}\n{block} }}"
    )
    return ["nginx", "-p", HERE, "-e", "stderr", "-c", "nginx.conf"]


def traefik(port):
    static, routes = configurations("yaml", port)
    (HERE / "traefik.yml").write_text(static)
    (HERE / "kvfs.yml").write_text(routes)
    return ["traefik", "--configFile", "traefik.yml"]


def caddy(port):
    (block,) = configurations("caddyfile", port)
    options = "{\nadmin off\npersist_config off\nauto_https off\ndefault_bind 127.0.0.1\n}\n"
    (HERE / "Caddyfile").write_text(options + block)
    return ["caddy", "run", "--config", "Caddyfile"]


@contextlib.contextmanager
def running(command):
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def status(port, path, headers=None, source="127.0.0.1"):
    context = ssl.create_default_context(cafile="cert.pem")
    connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, source_address=(source, 0))
    connection.request("GET", path, headers=headers or {})
    return connection.getresponse().status


def until_ready(port):
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if status(port, "/readyz") == 200:
                return
        time.sleep(0.1)
    raise TimeoutError("the proxy does not start")


def in_browser(urls):
    """Opens the page on another origin, and returns what it reports."""
    reports = queue.Queue()

    class Site(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-type: text/html\r\n\r\n" + (PAGE % json.dumps(urls)).encode())

        def do_POST(self):
            reports.put(json.loads(self.rfile.read(int(self.headers["content-length"]))))

    site = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Site)
    threading.Thread(target=site.serve_forever, daemon=True).start()
    flags = "headless disable-gpu disable-quic no-first-run disable-background-networking disable-component-update"
    flags += " disable-sync ignore-certificate-errors" + " no-sandbox" * (os.geteuid() == 0)
    command = ["chromium", *(f"--{flag}" for flag in flags.split()), f"--user-data-dir={HERE}/{site.server_port}"]
    command += ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", f"http://127.0.0.1:{site.server_port}/"]
    with running(command):
        return reports.get(timeout=120)


def check(port, bucket):
    origin = f"https://127.0.0.1:{port}"
    s3 = boto3.client("s3", endpoint_url=origin, verify="cert.pem", config=Config(retries={"total_max_attempts": 1}))
    s3.create_bucket(Bucket=bucket)
    body = os.urandom(3 << 20)
    for key in ("plain", "a//b/../c", "100% ü+?#;\\"):
        s3.put_object(Bucket=bucket, Key=key, Body=body, Metadata={"my_name.x": "1"})
        found = s3.get_object(Bucket=bucket, Key=key)
        assert found["Body"].read() == body, key
        assert [name.lower() for name in found["Metadata"]] == ["my_name.x"], found

    def allow(resource, condition):
        return dict(
            Effect="Allow",
            Principal="*",
            Action="s3:GetObject",
            Resource=f"arn:aws:s3:::{bucket}/{resource}",
            Condition=condition,
        )

    statements = [
        allow("in/*", {"Bool": {"aws:SecureTransport": "true"}}),
        allow("plain", {"IpAddress": {"aws:SourceIp": CLIENT}}),
    ]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": statements}))
    assert status(port, f"/{bucket}/plain", source=CLIENT) == 200
    for claim in ({"X-Forwarded-For": CLIENT}, {"Forwarded": f"for={CLIENT}"}):
        assert status(port, f"/{bucket}/plain", claim, source="127.0.0.8") == 403, claim

    # If the client names no encoding, Traefik asks for gzip itself, and unpacks the response. The others must not.
    packed = gzip.compress(bytes(5000))
    s3.put_object(Bucket=bucket, Key="in/packed", Body=packed, ContentEncoding="gzip")
    connection = http.client.HTTPSConnection("127.0.0.1", port, context=ssl.create_default_context(cafile="cert.pem"))
    connection.putrequest("GET", f"/{bucket}/in/packed", skip_accept_encoding=True)
    connection.endheaders()
    assert connection.getresponse().read() == (bytes(5000) if bucket == "traefik" else packed)

    rule = dict(
        AllowedOrigins=["*"], AllowedMethods=["GET", "PUT", "POST"], AllowedHeaders=["*"], ExposeHeaders=["Location"]
    )
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    put = s3.generate_presigned_url("put_object", dict(Bucket=bucket, Key="put.txt", ContentType="text/plain"))
    found = in_browser({"put": put, "form": s3.generate_presigned_post(bucket, "in/${filename}")})
    assert found == {"put": 200, "location": f"{origin}/{bucket}/in/a%20b%2B%C3%BC%231.txt", "opened": "by form"}, found
    assert s3.get_object(Bucket=bucket, Key="put.txt")["Body"].read() == b"by put"


request = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=proxy -addext subjectAltName=IP:127.0.0.1"
subprocess.run(["openssl", *request.split()], check=True, capture_output=True)
for proxy in (nginx, traefik, caddy):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        free = probe.getsockname()[1]
    with running(proxy(free)):
        until_ready(free)
        check(free, proxy.__name__)
    print(f"{proxy.__name__}: a presigned put and a form from Chromium, and the Location opens")
