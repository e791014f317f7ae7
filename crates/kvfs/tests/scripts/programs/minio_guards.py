"""The admin API of MinIO gives no caller more than its rights, on `kvfs server` and under the name `minio`."""

import base64
import hmac
import json
import os
import re
from pathlib import Path

import boto3
import stores
from minio_tools import InPlace, admin, encrypted, policy, send, status, with_key

SOURCE = Path(os.environ["MANUAL"], "../crates/tools/minio/src/admin.rs").read_text()
ROUTES = re.findall(r'^    ([A-Z]+) "(\S+)" (Needs::RootKey)?', SOURCE, re.M)
assert len(ROUTES) > 20


def ok(store, line, document=None, is_encrypted=False):
    body = b"" if document is None else encrypted(store, document) if is_encrypted else json.dumps(document).encode()
    code, text, _ = admin(store, line, body)
    assert code in (200, 204), f"{line}: {code} {text}"
    return text


def add_user(store, name, policies):
    ok(store, f"PUT add-user?accessKey={name}", dict(secretKey=f"secret-of-{name}", status="enabled"), True)
    ok(store, f"PUT set-user-or-group-policy?userOrGroup={name}&policyName={policies}")
    return with_key(store, name)


def add_key(store, name, **more):
    ok(store, "PUT add-service-account", dict(accessKey=name, secretKey=f"secret-of-{name}", **more), True)
    return with_key(store, name)


def reads(store, key="a"):
    return status(store.s3.get_object, Bucket="docs", Key=key) == 200


def each_call_needs_its_right(root):
    writer, manager = add_user(root, "writer", "readwrite"), add_user(root, "manager", "consoleAdmin")
    limited = add_key(root, "limited", policy=policy("Allow s3:GetObject docs/a"))
    assert reads(limited) and not reads(limited, "b")
    sts = boto3.client(
        "sts",
        endpoint_url=root.url,
        aws_access_key_id=root.key,
        aws_secret_access_key=root.secret,
        region_name="us-east-1",
    )
    session = sts.get_session_token()["Credentials"]
    temporary = with_key(root, session["AccessKeyId"], session["SecretAccessKey"])
    for method, path, needs_root in ROUTES:
        line = f"{method} {path}?accessKey=writer&name=x&bucket=docs&action=restart"
        is_about_keys = "service-account" in path or "access-key" in path
        for caller in [
            *[writer] * (not is_about_keys),
            limited,
            with_key(root, root.key),
            *[manager] * bool(needs_root),
        ]:
            assert admin(caller, line)[0] == 403, (caller.key, line)
        assert admin(temporary, line, token=session["SessionToken"])[0] == 403, line
        assert send(f"{root.url}/minio/admin/v3/{path}", method)[0] == 403, line
    add_user(manager, "by-manager", "readonly")

    # The conditions of a policy see the address of the client.
    denial = dict(Effect="Deny", Action="iam:*", Resource="*", Condition={"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}})
    ok(root, "PUT add-canned-policy?name=not-here", {"Version": "2012-10-17", "Statement": [denial]})
    assert admin(add_user(root, "remote", "consoleAdmin,not-here"), "GET groups")[0] == 403
    ok(manager, "GET groups")


def null_is_an_absent_field(root: stores.Store) -> None:
    """MinIO's admin client for Java writes null for each field that is not set."""
    ok(root, "PUT add-user?accessKey=java", dict(secretKey="secret-of-java", status="enabled", policy=None), True)
    group = dict(group="of-java", groupStatus=None, members=None)
    for is_remove, groups in (None, ["of-java"]), (True, []):
        ok(root, "PUT update-group-members", group | dict(isRemove=is_remove))
        assert [name for name in json.loads(ok(root, "GET groups")) or [] if name == "of-java"] == groups


def keys_keep_their_limits(root):
    ann = add_user(root, "ann", "readonly")
    job = add_key(root, "job", targetUser="ann")
    assert reads(job) and status(job.s3.list_objects_v2, Bucket="docs") == 403
    assert not reads(add_key(root, "ended", targetUser="ann", expiration="2020-01-01T00:00:00Z"))
    assert reads(add_key(root, "lasting", targetUser="ann", expiration="2090-01-01T00:00:00Z"))

    # A name that is taken changes nothing.
    other = dict(secretKey="another-secret", status="enabled")
    for line, document in [
        ("PUT add-service-account", other | dict(accessKey="job", targetUser="ann")),
        ("PUT add-service-account", other | dict(accessKey="ann", targetUser="ann")),
        ("PUT add-user?accessKey=job", other),
        ("PUT add-user?accessKey=Ann", other),
        ("PUT add-user?accessKey=ops%40example.org", other),
    ]:
        assert admin(root, line, encrypted(root, document))[0] in (400, 409), line
    assert reads(ann) and reads(job) and reads(root) and admin(root, "GET user-info?accessKey=job")[0] == 404

    for state in "disabled", "enabled":
        ok(root, f"PUT set-user-status?accessKey=ann&status={state}")
        assert reads(ann) == reads(job) == (state == "enabled")
    ok(root, "DELETE remove-user?accessKey=ann")
    assert not reads(add_user(root, "ann", "")) and not reads(job)


def users_manage_only_their_own_keys(root):
    user = add_user(root, "owner", "readonly")
    key = add_key(user, "of-owner", policy=policy("Allow s3:* docs/a"))
    assert reads(key) and not reads(key, "b") and status(key.s3.put_object, Bucket="docs", Key="a") == 403
    edit = "POST update-service-account?accessKey=of-owner"
    ok(user, edit, dict(newPolicy=policy("Allow s3:* docs/b")), True)
    assert reads(key, "b") and not reads(key)
    ok(root, edit, dict(newSecretKey="another-secret", newExpiration="2090-01-01T00:00:00Z"), True)
    renewed = with_key(root, "of-owner", "another-secret")
    assert reads(renewed, "b") and not reads(renewed) and not reads(key, "b")

    assert admin(user, "PUT add-service-account", encrypted(user, dict(targetUser="manager")))[0] == 403
    assert (
        admin(user, "GET list-service-accounts?user=manager")[0] == admin(renewed, "PUT add-service-account")[0] == 403
    )
    assert admin(user, "DELETE delete-service-account?accessKey=limited")[0] == 404
    assert [admin(user, f"GET info-access-key?accessKey={name}")[0] for name in ("of-owner", "limited")] == [200, 404]
    ok(
        root,
        "PUT add-canned-policy?name=no-keys",
        {"Statement": [dict(Effect="Deny", Action="admin:CreateServiceAccount")]},
    )
    ok(root, "PUT set-user-or-group-policy?userOrGroup=owner&policyName=readonly,no-keys")
    assert admin(user, "PUT add-service-account")[0] == 403


def only_administrators_watch(root):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    def scrape(store, end=2**33):
        signed = b".".join(
            encode(json.dumps(it).encode())
            for it in [dict(alg="HS512"), dict(iss="prometheus", sub=store.key, exp=end)]
        )
        token = signed + b"." + encode(hmac.digest(store.secret.encode(), signed, "sha512"))
        return send(f"{root.url}/minio/v2/metrics/cluster", headers={"Authorization": f"Bearer {token.decode()}"})[0]

    for name, code in ("manager", 200), ("writer", 403), ("limited", 403), ("remote", 403), (root.key, 403):
        caller = with_key(root, name)
        assert scrape(caller) == admin(caller, "GET info")[0] == code, name
    assert (scrape(root), scrape(root, end=1)) == (200, 403)
    for line in "GET idp/builtin/policy-entities", "GET get-config-kv?key=notify_webhook":
        ok(root, line)


def bad_input_changes_nothing(root):
    text = json.dumps(policy("Allow s3:GetObject docs/*")).encode()
    body = encrypted(root, dict(secretKey="secret-of-eve", status="enabled"))
    assert admin(root, "PUT add-canned-policy?name=swapped", text, sent=text.replace(b"docs", b"****"))[0] == 400
    for wrong in b"", body[:41], body[:-1], body + b"x", bytes(129 << 10), encrypted(with_key(root, "x"), {}):
        assert admin(root, "PUT add-user?accessKey=eve", wrong)[0] == 400
    assert admin(root, "GET info-canned-policy?name=swapped")[0] == admin(root, "GET user-info?accessKey=eve")[0] == 404
    assert (
        admin(root, "PUT set-config-kv", encrypted(root, "api root_access=off"))[0]
        == admin(root, "POST heal/")[0]
        == 501
    )

    # Any site may use buckets, and none the admin API. A bucket `minio` does not change that.
    root.s3.create_bucket(Bucket="minio")
    origin = {"Origin": "https://example.org"}
    assert "access-control-allow-origin" in send(f"{root.url}/docs/a", headers=origin)[2]
    assert "access-control-allow-origin" not in admin(root, "GET info", headers=origin)[2]
    assert "access-control-allow-origin" not in send(f"{root.url}/?Action=GetCallerIdentity", headers=origin)[2]


def denials_keep_their_meaning(root):
    by_id = dict(
        Effect="Deny",
        Action="s3:*",
        Resource="arn:aws:s3:::docs/a",
        Condition={"StringEquals": {"aws:userid": "denied"}},
    )
    statements = [by_id, dict(Effect="Deny", Action="admin:*")]
    ok(root, "PUT add-canned-policy?name=denials", {"Version": "2012-10-17", "Statement": statements})
    user = add_user(root, "denied", "consoleAdmin,denials")
    assert reads(user, "b") and not reads(user)
    assert (
        admin(user, "GET list-users")[0]
        == admin(user, "PUT set-user-or-group-policy?policyName=consoleAdmin&userOrGroup=denied&isGroup=false")[0]
        == 403
    )


def acl_headers_publish_nothing(root):
    root.s3.create_bucket(Bucket="acls", ACL="public-read-write")
    root.s3.put_object(Bucket="acls", Key="a", ACL="public-read")
    assert status(root.s3.put_bucket_acl, Bucket="acls", ACL="public-read-write") == 501
    assert status(root.s3.put_object_acl, Bucket="acls", Key="a", ACL="public-read") == 501
    root.s3.put_bucket_acl(Bucket="acls", ACL="private")
    assert [send(f"{root.url}/acls{it}")[0] for it in ("", "/a")] == [403, 403]


def a_name_means_one_policy(root):
    for name in "readwrite", "readonly":
        user = add_user(root, f"has-{name}", name)
        assert reads(user, "b")
        ok(root, f"PUT add-canned-policy?name={name}", policy("Allow s3:GetObject docs/a"))
        assert reads(user) and not reads(user, "b")
        ok(root, "POST idp/builtin/policy/detach", dict(policies=[name], user=user.key), True)
        assert not reads(user)


def directories_become_buckets_once(server):
    s3 = server.store.s3
    (server.directory / "later").mkdir()
    s3.put_object(Bucket="later", Key="a")
    s3.delete_object(Bucket="later", Key="a")
    s3.delete_bucket(Bucket="later")
    assert status(s3.head_bucket, Bucket="later") == 404


with InPlace("volume") as server:
    root = server.ready()
    root.s3.create_bucket(Bucket="docs")
    for key in "a", "b":
        root.s3.put_object(Bucket="docs", Key=key)
    for check in (
        each_call_needs_its_right,
        keys_keep_their_limits,
        bad_input_changes_nothing,
        denials_keep_their_meaning,
        acl_headers_publish_nothing,
    ):
        check(root)
    users_manage_only_their_own_keys(root)
    only_administrators_watch(root)
    assert " access: " not in server.output()
    directories_become_buckets_once(server)
    a_name_means_one_policy(root)
with InPlace("volume") as server:
    assert status(server.ready().s3.head_bucket, Bucket="later") == 404
    assert reads(with_key(server.store, "limited")) and not reads(with_key(server.store, "limited"), "b")
    assert " access: " not in server.output()
# An application's variables in a shared file do not stop the start.
with InPlace("volume", KVFS_LOG="info", MINIO_AUDIT_BUCKET="audit", MINIO_POLICY_NAME="app") as server:
    s3 = server.ready().s3
    # A path that ends like /readyz is no health check.
    for key, size in ("photo", 54_321), ("dump.gz", 3 << 20):
        s3.put_object(Bucket="docs", Key=key, Body=bytes(size))
        s3.get_object(Bucket="docs", Key=key)["Body"].read()
        line = rf'operation="s3.GetObject" caller="admin" address=127.0.0.1 method="GET" path=/docs/{key} status=200 bytes={size} ms=\d+\.\d{{1,3}} '
        stores.until(lambda line=line: re.search(line, server.output()))
with InPlace(
    "volume", MINIO_STORAGE_CLASS_STANDARD="EC:x", MINIO_DOMAIN="a.test,b.test", MINIO_DEFAULT_BUCKETS="inbox:upload"
) as server:
    url = server.ready().url
    stores.until(lambda: "MINIO_STORAGE_CLASS_STANDARD is ignored" in server.output())
    for domain in "a.test", "b.test":
        assert send(f"{url}/{domain}", "PUT", b"x", {"Host": f"inbox.{domain}", "Content-Type": "text/plain"})[0] == 200
        assert (
            send(f"{url}/inbox/{domain}")[0] == 403
            and status(server.store.s3.head_object, Bucket="inbox", Key=domain) == 200
        )
# MinIO accepts symbols and spaces in the id of its root key. The second id replaces the first.
for name in "Shop!", "my $hop: 'a\\b' <%41&\"c\">":
    with InPlace("volume", MINIO_ROOT_USER=name, MINIO_BROWSER="on") as server:
        server.store = stores.Store(server.store.url, name, server.store.secret)
        root = server.ready()
        assert send(root.s3.generate_presigned_url("get_object", dict(Bucket="docs", Key="photo")))[0] == 200
        assert admin(root, "GET list-users")[0] == 200
        login = json.dumps(dict(id=name, secret=root.secret)).encode()
        assert send(f"{root.url}/v1/session", "POST", login, {"Content-Type": "application/json"})[0] == 200
        assert ("Shop!" in server.kvfs("keys", "list")[1]) == (name == "Shop!")
with InPlace("new", MINIO_STORAGE_CLASS_STANDARD="EC:x") as server:
    assert "EC:1 to EC:8" in server.refusal()
with InPlace("refused", MINIO_AUDIT_WEBHOOK_ENABLE="on") as server:
    assert "MINIO_AUDIT_WEBHOOK_ENABLE" in server.refusal()

# `kvfs server` has the calls too. It has no root key here.
here = stores.here()
add_user(here, "ann", "readwrite").s3.create_bucket(Bucket="docs")
null_is_an_absent_field(here)
assert admin(here, "GET info")[0] == admin(with_key(here, "ann"), "PUT add-service-account")[0] == 403
print("each call needs its right, and a key keeps its limits")
