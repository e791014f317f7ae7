"""A policy for the internal network, behind an nginx that KVFS_TRUSTED_PROXIES may not name."""

import contextlib
import http.client
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from minio_tools import ROOT, InPlace, policy
from stores import KVFS, Store, free_address, running, until

# nginx connects from 127.0.0.1, which is inside the network.
NETWORK, INSIDER, OUTSIDER = "127.0.0.0/24", "127.0.0.9", "127.0.1.9"
UNLISTED = "ignored forwarding headers from"
FORGERIES = [
    {"X-Forwarded-For": INSIDER},
    {"X-Forwarded-For": ", ".join(f"127.0.0.{host}" for host in range(2, 30))},
    {"X-Forwarded-For": "unknown"},
    {"X-Real-IP": INSIDER},
    {"Forwarded": f"for={INSIDER}"},
]
# The usual ways in which nginx names its client. Each passes the other headers on unchecked.
STYLES = [
    "X-Forwarded-For $proxy_add_x_forwarded_for",
    "X-Real-IP $remote_addr",
    "Forwarded for=$remote_addr",
]
DIRECT, PROXY, CLUSTER = free_address(), free_address(), free_address()


def get(address: str, source: str, headers: dict[str, str] | None = None, path: str = "/inner/a") -> int:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=120, source_address=(source, 0))) as link:
        link.request("GET", path, headers=headers or {})
        return link.getresponse().status


@contextlib.contextmanager
def nginx(header: str) -> Iterator[None]:
    here = Path.cwd()
    places = "".join(f"{name}_temp_path {here};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    location = f"proxy_pass http://{DIRECT}; proxy_set_header Host $http_host; proxy_set_header {header};"
    Path("nginx.conf").write_text(
        "daemon off; master_process off; pid nginx.pid; events {} "
        f"http {{ access_log off; {places} server {{ listen {PROXY}; location / {{ {location} }} }} }}"
    )
    with running(["nginx", "-p", here, "-e", "stderr", "-c", "nginx.conf"], log="nginx.log"):
        until(lambda: get(PROXY, INSIDER, path="/healthz") == 200)
        yield


@contextlib.contextmanager
def kvfs_server(directory: str, listen: str = DIRECT, **variables: str) -> Iterator[Store]:
    command = [KVFS, "server", "--address", listen, "--cluster-addr", CLUSTER, "--data-dir", directory]
    root = {"KVFS_ROOT_USER": ROOT[0], "KVFS_ROOT_PASSWORD": ROOT[1]}
    with running(command, log=f"{directory}.log", env=os.environ | root | variables):
        yield Store(f"http://{DIRECT}", *ROOT).wait()


def status(directory: str) -> str:
    command = [KVFS, "--client", f"{directory}/client.toml", "status"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def fill(store: Store) -> None:
    """Creates an object for the internal network, and checks the policy without a proxy."""
    inner = policy("Allow s3:GetObject inner/*")
    inner["Statement"][0] |= {"Principal": "*", "Condition": {"IpAddress": {"aws:SourceIp": NETWORK}}}
    store.s3.create_bucket(Bucket="inner")
    store.s3.put_object(Bucket="inner", Key="a", Body=b"internal")
    store.s3.put_bucket_policy(Bucket="inner", Policy=json.dumps(inner))
    assert (get(DIRECT, INSIDER), get(DIRECT, OUTSIDER)) == (200, 403)


def refuses_outsider(address: str) -> None:
    assert (get(address, INSIDER), get(address, OUTSIDER)) == (200, 403)
    for forged in FORGERIES:
        # A request gets 400 if the headers of a trusted proxy contradict each other.
        assert get(address, OUTSIDER, forged) in (400, 403), forged


# Under the name `minio`, the proxy's header takes the access away.
with InPlace("drive", address=DIRECT) as server:
    fill(server.ready())
    for style in STYLES:
        with nginx(style):
            refuses_outsider(PROXY)
    refuses_outsider(DIRECT)
    assert get(DIRECT, INSIDER, {"X-Forwarded-For": OUTSIDER}) == 403
    assert f"but not for {OUTSIDER}" in " ".join(server.kvfs("why")[1].split())
    until(lambda: UNLISTED in " ".join(server.kvfs("status")[1].split()))

# So it does in `kvfs server`, whether the setting is absent or lists only another proxy.
for name, variables in ("unset", {}), ("other", {"KVFS_TRUSTED_PROXIES": "127.0.0.2"}):
    with kvfs_server(name, **variables) as store:
        fill(store)
        assert "KVFS_TRUSTED_PROXIES" not in until(lambda name=name: status(name))
        for style in STYLES:
            with nginx(style):
                refuses_outsider(PROXY)
        until(lambda name=name: f"{UNLISTED} 127.0.0.1," in " ".join(status(name).split()))
        refuses_outsider(DIRECT)

# The setting that the warning asks for ends the warning.
with kvfs_server("trusted", KVFS_TRUSTED_PROXIES="127.0.0.1") as store, nginx(STYLES[0]):
    fill(store)
    refuses_outsider(PROXY)
    assert UNLISTED not in until(lambda: status("trusted")) + Path("trusted.log").read_text()
    # The sender of these headers could be a second proxy that the setting lacks.
    refuses_outsider(DIRECT)
    until(lambda: f"{UNLISTED} {OUTSIDER}," in " ".join(status("trusted").split()))

# A dual-stack listener gets IPv4 clients as `::ffff:a.b.c.d`. Policies and messages see the IPv4 address.
DUAL_STACK = ":" + DIRECT.rsplit(":", 1)[1]
with kvfs_server("dual", DUAL_STACK) as store, nginx(STYLES[0]):
    fill(store)
    by_text = policy("Allow s3:GetObject inner/*")
    by_text["Statement"][0] |= {"Principal": "*", "Condition": {"StringEquals": {"aws:SourceIp": INSIDER}}}
    store.s3.put_bucket_policy(Bucket="inner", Policy=json.dumps(by_text))
    assert (get(DIRECT, INSIDER), get(DIRECT, OUTSIDER), get(PROXY, OUTSIDER)) == (200, 403, 403)
    until(lambda: f"{UNLISTED} 127.0.0.1," in Path("dual.log").read_text())

# The mapped form of the proxy's address names the proxy too.
with kvfs_server("mapped", DUAL_STACK, KVFS_TRUSTED_PROXIES="::ffff:127.0.0.1") as store, nginx(STYLES[0]):
    fill(store)
    refuses_outsider(PROXY)

# The setting also keeps the outsider out if the proxy sets only X-Real-IP, and the server asks for the missing header.
with kvfs_server("real-ip", KVFS_TRUSTED_PROXIES="127.0.0.1") as store, nginx(STYLES[1]):
    fill(store)
    refuses_outsider(PROXY)
    until(lambda: "set X-Forwarded-For" in Path("real-ip.log").read_text())

# With `none`, the operator has said that the headers mean nothing.
with InPlace("no-proxy", address=DIRECT, KVFS_TRUSTED_PROXIES="none") as server:
    fill(server.ready())
    assert get(DIRECT, INSIDER, {"X-Forwarded-For": OUTSIDER}) == 200
    refuses_outsider(DIRECT)
    assert "KVFS_TRUSTED_PROXIES" not in server.kvfs("status")[1] + server.output()
