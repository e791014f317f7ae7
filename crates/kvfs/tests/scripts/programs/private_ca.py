"""Two sites, a webhook and a backup, each with a private CA of its own, set up as in the manual without a restart."""

import atexit
import http.server
import json
import os
import shutil
import socket
import ssl
import subprocess
import threading
from pathlib import Path

import machines
from machines import Machine
from stores import KVFS, until

atexit.register(machines.end_all)
os.environ["XDG_CONFIG_HOME"] = os.path.abspath("config")
requests: list[str] = []


def kvfs(line: str, code: int = 0, stdin: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs a command on the administrator's laptop, and checks its exit code."""
    done = subprocess.run(
        [KVFS, *line.split()], input=stdin, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == code, f"{line}: exit code {done.returncode}, not {code}\n{done.stdout}{done.stderr}"
    return done


def start_site(name: str) -> tuple[Machine, str]:
    """Starts a server with a certificate of a new CA, and signs in to it."""
    kvfs(f"certs dev certs-{name}")
    password = f"the-password-of-{name}"
    certificates = os.path.abspath(f"certs-{name}")
    secrets = {"KVFS_ROOT_PASSWORD": password, "KVFS_CLUSTER_SECRET": os.urandom(32).hex()}
    site = Machine(name, 1, KVFS_ROOT_USER="root", KVFS_TLS_DIR=certificates, **secrets).start()
    url, ca = f"https://{site.place.s3}", f"certs-{name}/ca.pem"
    kvfs(f"ready --wait 2m --endpoint {url}", KVFS_TLS_CA=ca)
    kvfs(f"login --store {name} {url} --ca {ca} --id root --secret-file -", stdin=password)
    return site, url


class Webhook(http.server.BaseHTTPRequestHandler):
    def parse_request(self) -> bool:
        requests.append(self.raw_requestline.decode())
        return super().parse_request()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


def start_webhook() -> str:
    kvfs("certs dev certs-hook")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("certs-hook/public.crt", "certs-hook/private.key")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"https://127.0.0.1:{server.server_port}/hook"


def add_target(line: str, stdin: str = "") -> str:
    """Adds a target at site A, and returns the warnings."""
    return kvfs(f"--store a target add {line}", stdin=stdin).stderr


def applied(text: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    Path("site.toml").write_text(text)
    return kvfs("--store a apply site.toml", code)


def check_delivery(key: str) -> None:
    """Checks that a new object of site A reaches site B and the webhook."""
    before = len(requests)
    Path(key).write_text(key)
    kvfs(f"--store a cp {key} s3://photos/{key}")
    kvfs("--store a bucket replicate photos --wait 2m")
    assert kvfs(f"--store b get photos/{key} -").stdout == key
    until(lambda: len(requests) > before)


(a, url_a), (_, url_b), hook = start_site("a"), start_site("b"), start_webhook()
kvfs("--store a mb photos")
kvfs("--store a bucket versions photos on")
from_a = kvfs("--store b user add from-a --replicate-site").stdout
Path("from-a.key").write_text(from_a)
Path("from-b.key").write_text(kvfs("--store a user add from-b --replicate-site --format env").stdout)
site_b = f"site-b s3+{url_b} --key-file from-a.key"

# A target that does not work is stored with a warning, which names the cause.
with socket.socket() as closed:
    closed.bind(("127.0.0.1", 0))
    address = f"127.0.0.1:{closed.getsockname()[1]}"
    for line in (f"closed-hook http://{address}/", f"closed-site s3+http://{address} --key-file from-a.key"):
        assert f"cannot connect to {address}" in add_target(line)
assert kvfs("--store a target list").stdout.count(address) == 2
for line in (site_b, f"hook {hook}", f"hook {hook} --ca certs-b/ca.pem"):
    assert "name a private CA with `kvfs target add --ca FILE`" in add_target(line), line
trusting = "--key-file - --ca certs-b/ca.pem"
wrong_secret = from_a.replace("secret access key:  ", "secret access key:  x")
assert "InvalidAccessKeyId" in add_target(f"site-b s3+{url_b} {trusting}", "invented:secret")
assert "SignatureDoesNotMatch" in add_target(f"site-b s3+{url_b} {trusting}", wrong_secret)
kvfs("--store b mb archive")
kvfs("--store b bucket versions archive on")
archiver = kvfs("--store b user add archiver --replicate archive --output json").stdout
assert "--replicate-site" in add_target(f"site-b s3+{url_b} {trusting}", archiver)
assert "NoSuchBucket" in add_target(f"one s3+{url_b}/missing {trusting}", archiver)
assert add_target(f"one s3+{url_b}/archive {trusting}", archiver) == ""
assert add_target(f"site-b s3+{url_b} {trusting}", from_a) == ""
assert len(kvfs("--store b ls").stdout.splitlines()) == 1, "the tests have created no bucket"
assert "needs a URL with https" in kvfs(f"--store a target add x http://{address} --ca certs-b/ca.pem", 2).stderr
assert "certificate" in kvfs(f"--store a target add x {hook} --ca certs-hook/private.key", 1).stderr

# The rest of the manual's steps. A file of CAs can have further ones, and a private key.
others = "".join(Path(f"certs-{name}").read_text() for name in ("a/ca.pem", "hook/private.key"))
Path("bundle.pem").write_text(others * 8 + Path("certs-hook/ca.pem").read_text())
assert add_target(f"hook {hook} --ca bundle.pem") == ""
assert requests == [], "the test of a webhook sends no request"
assert kvfs(f"--store b target add site-a s3+{url_a} --key-file from-b.key --ca certs-a/ca.pem").stderr == ""
kvfs("--store b bucket replicate --all --to site-a")
kvfs("--store a bucket replicate --all --to site-b --wait 2m")
kvfs("--store a bucket notify photos --target hook --events put")
check_delivery("first")
kvfs("--store b cp first s3://photos/back")
kvfs("--store b bucket replicate photos --wait 2m")
assert kvfs("--store a get photos/back -").stdout == "first"
assert "CERTIFICATE" not in kvfs("--store a target list --output json").stdout

# A changed target keeps the options that are left out, and a rule without the CA names the remedy.
add_target(f"{site_b} --ca certs-b/ca.pem --bandwidth 10MiB --account admin --account other")
assert add_target(site_b) == ""
assert "for admin, other  at most 10" in kvfs("--store a target list").stdout
add_target(f"{site_b} --ca none --bandwidth none --account admin")
listed = kvfs("--store a target list").stdout
assert "other" not in listed and "at most" not in listed, listed
assert "kvfs target add --ca FILE" in kvfs("--store a bucket replicate photos --wait 0s", 1).stdout
add_target(f"hook {hook} --ca bundle.pem --token-file -", "sesame")
assert "has a token" in kvfs(f"--store a target add hook {hook}", 2).stderr
kvfs("--store a target remove hook")
add_target(f"hook {hook} --ca bundle.pem")

# `kvfs apply` can set a CA, and keeps one that its file does not name.
section = f'[targets.hook]\nurl = "{hook}"\n[targets.site-b]\nurl = "s3+{url_b}"\nkey = {{ file = "from-a.key" }}\n'
for ca, is_change in (('"certs-b/ca.pem"', True), ('"none"', True), ('"none"', False), ('"certs-b/ca.pem"', True)):
    assert ("change the CA of the target site-b" in applied(f"{section}ca = {ca}\n").stdout) == is_change, ca
assert "the CA" not in applied(section).stdout
check_delivery("second")

# A key file that could be misread changes nothing, and the error shows no secret.
app = kvfs("--store a user add app --format env").stdout
secret = app.split("AWS_SECRET_ACCESS_KEY=")[1].split()[0]
rotated = app + kvfs("--store a user key app --format env").stdout
for text, problem in (
    (app.replace(secret, f"{secret}  # rotated"), "line 2 has a comment"),
    (rotated, "lines 1 and 6"),
):
    Path("app.env").write_text(text)
    refusals = [
        applied('[users.app]\nkey = { file = "app.env" }\n', 1).stderr,
        kvfs(f"--store a target add x s3+{url_b} --key-file app.env", 1).stderr,
    ]
    assert all(problem in refusal and secret not in refusal for refusal in refusals), refusals
for prefix in ("/uploads/", "uploads/*"):
    rule = f'[buckets.inbox]\nnotify = [{{ target = "hook", prefix = "{prefix}" }}]\n'
    assert applied(rule).stderr.count("neither a pattern nor a path") == 1

# A backup trusts a login to the same address and KVFS_TLS_CA. Its errors name the option that works.
Path("offsite.key").write_text(subprocess.check_output([KVFS, "backup", "add", "offsite"], cwd="a", text=True))
Path("backup.env").write_text(kvfs("--store b user add backup --write vault --format env").stdout)
kvfs("--store b mb vault")
lines = Path("backup.env").read_text().splitlines()
key = dict(line.removeprefix("export ").split("=") for line in lines[:2])
pull = f"backup run {url_b}/vault --from {url_a} --key offsite.key --once"
no_logins = key | {"XDG_CONFIG_HOME": os.path.abspath("nothing")}
for options, remedy in (("--from-ca certs-a/ca.pem", "--ca FILE"), ("--ca certs-b/ca.pem", "--from-ca FILE")):
    refusal = kvfs(f"{pull} {options}", 5, **no_logins).stderr
    assert f"name a private CA with {remedy}" in refusal and "kvfs login" not in refusal, refusal
kvfs(f"{pull} --ca certs-b/ca.pem", **no_logins, KVFS_TLS_CA="certs-a/ca.pem")
assert "a CA is not used" in kvfs(pull, **key, KVFS_TLS_CA="missing.pem").stderr
other_name = pull.replace(url_a, url_a.replace("127.0.0.1", "localhost"))
assert "--from-ca FILE" in kvfs(other_name, 5, **key).stderr


def on_server_a(line: str) -> None:
    a.kvfs(*line.split(), KVFS_CLUSTER_SECRET=a.settings["KVFS_CLUSTER_SECRET"])


def check_stored_cas(key: str) -> None:
    kvfs("--store a ready --wait 2m")
    Path("site.toml").write_text(f'{section}ca = "certs-b/ca.pem"\n')
    assert json.loads(kvfs("--store a apply site.toml --dry-run --output json").stdout)["changes"] == []
    check_delivery(key)


# A restore brings back the CAs that were removed after its restore point.
add_target(site_b)
add_target(f"hook {hook}")
on_server_a(f"cluster recover --from {url_b}/vault --env-file ../backup.env --ca ../certs-b/ca.pem --rollback")
on_server_a("cluster resume --catch-up")
check_stored_cas("third")

# So does a recovery of the metadata from the disks.
a.stop()
shutil.rmtree("a/kvfs-data")
a.start()
until(Path("a/kvfs-data/client.toml").exists)
on_server_a("cluster recover")
check_stored_cas("fourth")
