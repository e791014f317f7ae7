"""A placeholder never becomes a secret, and a secret that looks like one and is in use keeps working."""

import atexit
import http.server
import json
import threading
import traceback
from pathlib import Path

import machines
from group_provider import PROVIDER, Provider
from machines import ROOT, Machine
from minio_shards import write
from minio_tools import InPlace, admin, encrypted, send
from stores import Store, refusal, until

atexit.register(machines.end_all)
PLACEHOLDERS = "${THE_S3_SECRET_KEY}", "{{ vault_s3_secret }}"
TOKEN = "the token of the administrator"
a = Machine("a", **ROOT, KVFS_ADMIN_TOKEN=TOKEN).start().ready()


def works(store, key, secret):
    return refusal(Store(store.url, key, secret).s3.list_buckets) in (None, "AccessDenied")


def commands():
    address = PROVIDER.split(":")
    provider = http.server.ThreadingHTTPServer((address[0], int(address[1])), Provider)
    threading.Thread(target=provider.serve_forever, daemon=True).start()
    for text in PLACEHOLDERS:
        Path("a/secret").write_text(text)
        Path("a/secret").chmod(0o600)
        Path("a/bearer").write_text(f"Bearer {text}")
        Path("a/pair").write_text(f"id:{text}")
        for line in (
            "user add app --id app --secret-file secret",
            "keys create team --id team --secret-file secret",
            "urlkey rotate --secret-file secret",
            f"target add hook {a.store().url}/hook --token-file secret",
            f"target add hook {a.store().url}/hook --token-file bearer",
            f"target add site s3+{a.store().url} --key-file pair",
            f"oidc add http://{PROVIDER}/staff --client-id kvfs --client-secret-file secret",
        ):
            code = 1 if line.startswith("user") else 2
            assert "placeholder" in a.kvfs(*line.split(), code=code), line


def admin_apis():
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    for text in PLACEHOLDERS:
        target = dict(name="hook", url=f"{a.store().url}/hook", accounts=["admin"])
        for path, body in (
            ("keys", dict(id="team", user="team", secret=text)),
            ("keys/inherit", dict(id="team", user="team", secret=text)),
            ("targets", dict(target=target, token=text)),
        ):
            status, said, _ = send(f"{a.store().url}/v1/admin/{path}", "POST", json.dumps(body).encode(), headers)
            assert status == 400 and b"placeholder" in said, (path, status, said)
        for line, body in (
            ("PUT add-user?accessKey=ann", dict(secretKey=text, status="enabled")),
            ("PUT add-service-account", dict(accessKey="job", secretKey=text)),
            ("PUT set-config-kv", f'notify_webhook:1 endpoint="{target["url"]}" auth_token="{text}"'),
        ):
            status, said, _ = admin(a.store(), line, encrypted(a.store(), body))
            assert status == 400 and b"placeholder" in said, (line, status, said)


def new_stores():
    texts = *PLACEHOLDERS, "{{ vault_kvfs_cluster_secret_production }}"
    for nth, name in enumerate(["KVFS_ROOT_PASSWORD", "KVFS_ADMIN_TOKEN", "KVFS_CLUSTER_SECRET"]):
        server = Machine(f"new-{nth}", **ROOT | {name: texts[nth]})
        output = server.refusal()
        assert name in output and "placeholder" in output, output


def existing_store():
    a.stop()
    a.settings["KVFS_ROOT_PASSWORD"] = PLACEHOLDERS[0]
    store = a.start().ready().store()
    assert works(store, "root", store.secret) and not works(store, "root", PLACEHOLDERS[0])
    a.until("a warning", lambda it: "placeholder" in json.dumps(it["warnings"]), "status")


def secrets_in_use():
    root, (of_root, of_ann) = Path("minio"), PLACEHOLDERS
    write(root / "docs/a", b"short")
    (root / ".minio.sys").mkdir()
    (root / ".minio.sys/format.json").write_text(
        json.dumps({"format": "xl-single", "id": "0a", "xl": {"sets": [["0b"]]}})
    )
    write(root / ".minio.sys/buckets/docs/.metadata.bin", b"\1\0\1\0\x80")
    identity = {"credentials": dict(accessKey="ann", secretKey=of_ann, status="on")}
    write(root / ".minio.sys/config/iam/users/ann/identity.json", json.dumps(identity).encode())
    Path("secret").write_text(of_ann)
    Path("store.toml").write_text('[users.ann]\nkey = { id = "ann", secret_file = "secret" }')

    # The first start takes over MinIO's data, and the second one finds its own.
    for _ in range(2):
        with InPlace(root, MINIO_ROOT_PASSWORD=of_root) as server:
            until(server.is_live)
            assert works(server.store, server.store.key, of_root) and works(server.store, "ann", of_ann)
            code, output = server.kvfs("apply", "store.toml")
            assert code == 0 and "nothing to change" in output, output


failed = []
for test in commands, admin_apis, new_stores, existing_store, secrets_in_use:
    try:
        test()
    except Exception:
        traceback.print_exc()
        failed.append(test.__name__)
assert not failed, failed
