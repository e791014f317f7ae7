"""Users, `kvfs apply` and temporary credentials, with the commands and boto3."""

import base64
import hashlib
import hmac
import json
import os
import subprocess
import urllib.error
import urllib.parse
import urllib.request

import boto3
from botocore.config import Config
from stores import KVFS, here, refusal

root = here()


def kvfs(*arguments, code=0, **variables):
    done = subprocess.run(
        [KVFS, *arguments, "--output", "json"], env=os.environ | variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == code, f"{arguments}: {done.returncode} {done.stdout}{done.stderr}"
    return json.loads(done.stdout) if done.stdout else done.stderr


def client(key, secret, token=None, service="s3", signature="s3v4"):
    config = Config(signature_version=signature) if service == "s3" else None
    return boto3.client(
        service,
        endpoint_url=root.url,
        aws_access_key_id=key,
        aws_secret_access_key=secret,
        aws_session_token=token,
        config=config,
    )


def status(url, **options):
    try:
        return urllib.request.urlopen(urllib.request.Request(url, **options)).status
    except urllib.error.HTTPError as error:
        return error.code


def post(form):
    fields = [*form["fields"].items(), ("file", "x")]
    body = "".join(f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields)
    return status(
        form["url"], data=f"{body}--b--\r\n".encode(), headers={"Content-Type": "multipart/form-data; boundary=b"}
    )


def one_bucket():
    for bucket in "logs", "assets", "private":
        root.s3.create_bucket(Bucket=bucket)
        root.s3.put_object(Bucket=bucket, Key="app2/a", Body=b"a")
    key = kvfs("user", "add", "loki", "--write", "logs/app", "--read", "assets")
    loki = client(key["id"], key["secret"])
    loki.put_object(Bucket="logs", Key="app/a", Body=b"a")
    assert loki.list_objects_v2(Bucket="logs", Prefix="app/")["KeyCount"] == 1
    assert loki.get_object(Bucket="assets", Key="app2/a")["Body"].read() == b"a"
    assert [it["Name"] for it in loki.list_buckets()["Buckets"]] == ["assets", "logs"]
    for call, arguments in [
        (loki.put_object, dict(Bucket="logs", Key="app2/a")),
        (loki.put_object, dict(Bucket="assets", Key="a")),
        (loki.get_object, dict(Bucket="private", Key="app2/a")),
        (loki.list_objects_v2, dict(Bucket="logs")),
        (loki.list_multipart_uploads, dict(Bucket="logs")),
        (loki.create_bucket, dict(Bucket="own")),
    ]:
        assert refusal(call, **arguments) == "AccessDenied", (call, arguments)
    assert "kvfs-write logs/app/" in kvfs("user", "check", "loki", "s3:PutObject", "logs/app/a")["reason"]
    assert not kvfs("user", "check", "loki", "s3:PutObject", "assets/a", code=1)["allowed"]
    kvfs("user", "check", "loki", "s3:ListBucket", "logs/app/")
    kvfs("user", "check", "loki", "s3:ListBucket", "logs", code=1)
    kvfs("user", "detach", "loki", "--bucket", "assets")
    assert refusal(loki.get_object, Bucket="assets", Key="app2/a") == "AccessDenied"
    return key


def temporary(key):
    policy = {"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::logs/app/t*"}}
    sts = client(key["id"], key["secret"], service="sts")
    issued = sts.assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="job", Policy=json.dumps(policy))[
        "Credentials"
    ]
    issued = [issued[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
    for signature in "s3v4", "s3":
        s3 = client(*issued, signature=signature)
        s3.put_object(Bucket="logs", Key="app/t", Body=b"t")
        for name, expected in ("app/t", (200, 204)), ("app/a", (403, 403)):
            url = s3.generate_presigned_url("get_object", dict(Bucket="logs", Key=name))
            assert (status(url), post(s3.generate_presigned_post("logs", name))) == expected, (signature, name)
    kvfs("user", "revoke", "loki")
    assert refusal(s3.get_object, Bucket="logs", Key="app/t") == "InvalidToken"
    kvfs("user", "remove", "loki")
    assert kvfs("user", "list") == []


def together():
    """Commands that change the rights of one user at the same time keep each other's changes."""
    kvfs("user", "add", "busy", "--write", "old")
    commands = [["detach", "busy", "--bucket", "old"], *(["add", "busy", "--read", f"new{nth}"] for nth in range(6))]
    assert not any(
        [
            it.wait()
            for it in [subprocess.Popen([KVFS, "user", *command], stdout=subprocess.DEVNULL) for command in commands]
        ]
    )
    assert [it["bucket"] for it in kvfs("user", "list")[0]["buckets"]] == [f"new{nth}" for nth in range(6)]


def no_administration():
    """Neither a signature nor a session of the console opens the admin API to a user."""
    key = kvfs("user", "add", "nobody", "--policy", "admin")
    login = json.dumps(dict(id=key["id"], secret=key["secret"])).encode()
    session = json.load(urllib.request.urlopen(f"{root.url}/v1/session", login))["session"]
    assert status(f"{root.url}/private/app2/a", headers={"Authorization": f"Bearer {session}"}) == 200
    with open(f"{os.environ['MANUAL']}/openapi.json") as file:
        paths = json.load(file)["paths"]
    # These describe only the caller, its buckets and its requests.
    own = {("GET", f"/v1/admin/{it}") for it in ("caller", "buckets", "bucket/summary", "why")}
    routes = sorted({(method.upper(), path) for path, methods in paths.items() for method in methods} - own)
    for method, path in routes:
        assert status(root.url + path, method=method, headers={"Authorization": f"Bearer {session}"}) == 403, path
        signature = base64.b64encode(
            hmac.digest(key["secret"].encode(), f"{method}\n\n\n4102444800\n{path}".encode(), hashlib.sha1)
        )
        query = urllib.parse.urlencode(dict(AWSAccessKeyId=key["id"], Expires=4102444800, Signature=signature))
        assert status(f"{root.url}{path}?{query}", method=method) >= 400, path
    print(f"{len(routes)} admin endpoints refuse a user")


def apply():
    deny = {"Statement": {"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "*"}}
    # An account has the same name as the user whom this is about.
    kvfs("keys", "create", "app")
    hide = {
        "Statement": {
            "Effect": "Deny",
            "Principal": {"AWS": "arn:aws:iam::admin:user/app"},
            "Action": "s3:GetObject",
            "Resource": "*",
        }
    }
    text = f"""
[buckets.data]
policy.document = '{json.dumps(hide)}'
versions = true
encrypt = true
expire_days = 30
quota = "10B"
[policies.keep]
document = '{json.dumps(deny)}'
[groups.apps]
policies = ["keep"]
[users.app]
write = ["data"]
groups = ["apps"]
key = {{ id = "app", secret_env = "SECRET" }}
"""

    def run(content, *flags, code=0, secret="from MinIO"):
        # As Notepad saves it.
        with open("store.toml", "w", encoding="utf-8-sig", newline="\r\n") as file:
            file.write(content)
        found = kvfs("apply", "store.toml", *flags, code=code, SECRET=secret)
        return found["changes"] if code == 0 else found

    for old, new, named in ("write", "writes", "line 13"), ('["keep"]', '["kept"]', "kept"), ("Deny", "deny", "Effect"):
        assert named in run(text.replace(old, new), code=1)
    for old, new in (
        ("DeleteObject", "DeleteObjects"),
        ('Object", "Resource": "*"}}\'\n[groups', 'Object", "Resource": "arn:aws:s3:::data"}}\'\n[groups'),
    ):
        assert "would not protect" in run(text.replace(old, new), code=1)
    planned = run(text, "--dry-run")
    assert refusal(root.s3.head_bucket, Bucket="data") == "404"
    assert run(text) == planned
    assert run(text) == run(text, "--dry-run") == []

    app = client("app", "from MinIO")
    assert app.put_object(Bucket="data", Key="a", Body=b"a")["ServerSideEncryption"] == "AES256"
    assert refusal(app.put_object, Bucket="data", Key="b", Body=b"0123456789") == "QuotaExceeded"
    assert refusal(app.delete_object, Bucket="data", Key="a") == "AccessDenied"
    assert refusal(app.get_object, Bucket="data", Key="a") == "AccessDenied"
    for subject in "Acl", "Tagging", "Retention", "LegalHold", "VersionAcl", "VersionTagging":
        assert run(text.replace("DeleteObject", f"PutObject{subject}"))[-1] == "change the policy keep"
    app.delete_object(Bucket="data", Key="a")
    assert "set the key app of the user app" in run(text, "--dry-run", secret="a new secret")
    run(text, secret="a new secret")
    assert refusal(app.list_buckets) == "SignatureDoesNotMatch"
    print(f"`kvfs apply` made {len(planned)} changes, and none when it was repeated")


def mistakes():
    with open("blank", "w") as file:
        file.write("\n")
    for command in "user add half --id half --secret-file", "target add half http://127.0.0.1:1/ --token-file":
        assert "blank is empty" in kvfs(*command.split(), "blank", code=1)

    # Only the store knows that the last id is taken.
    iam = client(root.key, root.secret, service="iam")
    for key, secret, group, named in (
        ("a b", "a long secret", "new", "a b"),
        ("ASIA1", "a long secret", "new", "ASIA1"),
        ("half", "short", "new", "8 to 1024"),
        ("half", "a long secret", "a b", "a b"),
        (root.key, "a long secret", "new", root.key),
    ):
        flags = "--read", "docs", "--group", group, "--id", key, "--secret-env", "SECRET"
        done = subprocess.run(
            [KVFS, "user", "add", "half", *flags],
            env=os.environ | dict(SECRET=secret),
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode != 0 and named in done.stderr, done
        assert refusal(iam.get_user, UserName="half") == refusal(iam.get_group, GroupName="new") == "NoSuchEntity", (
            flags
        )
    print("a mistake in a command is named, and leaves no user behind")


def successors():
    """Only a user that the file creates gets the rights of an earlier one, and the output says so."""
    allow = {
        "Statement": {
            "Effect": "Allow",
            "Principal": {"AWS": "arn:aws:iam::admin:user/fay"},
            "Action": "s3:ListBucket",
            "Resource": "*",
        }
    }

    def run(more):
        with open("fay.toml", "w") as file:
            file.write(f"[buckets.fay]\npolicy.document = '{json.dumps(allow)}'\n{more}")
        return kvfs("apply", "fay.toml")["changes"]

    run("[users.fay]")
    kvfs("user", "remove", "fay")
    kvfs("user", "add", "fay")
    assert run("") == []
    assert "earlier holder" in kvfs("user", "check", "fay", "s3:ListBucket", "fay", code=1)["reason"]
    kvfs("user", "remove", "fay")
    assert run("[users.fay]") == ["create the user fay", "set the policy of the bucket fay"]
    kvfs("user", "check", "fay", "s3:ListBucket", "fay")


temporary(one_bucket())
mistakes()
together()
no_administration()
apply()
successors()
