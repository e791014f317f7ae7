"""`kvfs backup get` brings objects back into a bucket as they were, and replaces nothing unasked."""

import json
import os
import subprocess
from pathlib import Path

from machines import ROOT, Machine
from offsite_properties import CUSTOMER_KEY, noise
from stores import KVFS

MIB = 1 << 20
SECRET = dict(KVFS_CLUSTER_SECRET=noise("secret", 32).hex())
HEADERS = dict(
    ContentType="text/javascript",
    ContentEncoding="gzip",
    CacheControl="max-age=60",
    ContentDisposition="inline",
    ContentLanguage="de",
    WebsiteRedirectLocation="/other",
    Metadata={"author": "ann", "empty": ""},
)
TAGS = "team=a%20b&path=x%2Fy%2Bz"
KMS = dict(ServerSideEncryption="aws:kms", SSEKMSKeyId="invoices")
# The parts and the options of each object. An object with one part is stored in one request.
OBJECTS = {
    "site/app.js": ([b"script"], HEADERS | dict(Tagging=TAGS)),
    "site/users/1//avatar": ([b"picture"], dict(ContentType="image/png")),
    "site/folder/": ([b""], {}),
    "site/parts": ([noise("part", 6 * MIB), b"end"], HEADERS | dict(Tagging=TAGS)),
    "secret/managed": ([b"managed"], dict(ServerSideEncryption="AES256")),
    "secret/empty": ([b""], dict(ServerSideEncryption="AES256")),
    "secret/kms": ([noise("kms", 5 * MIB), b"end"], KMS),
    "secret/client": ([noise("client", 5 * MIB), b"end"], CUSTOMER_KEY),
    "large/whole": ([noise("whole", MIB) * 65], {}),
}
KEYS = "--client-key-file client.key"


def get(line: str, code: int = 0, **variables: str) -> dict:
    done = subprocess.run(
        [KVFS, "backup", "get", "target", *line.split(), "--key", "offsite.key", "--output", "json"],
        env=os.environ | store.as_own() | variables,
        capture_output=True,
        check=False,
    )
    assert done.returncode == code, (line, done.returncode, done.stdout[:1000], done.stderr)
    return json.loads(done.stdout or "{}")


def counts(report: dict) -> tuple[int, int, int]:
    return report["objects"], report["equal"], report["left_out"]


def keys(bucket: str, prefix: str = "") -> list[str]:
    return [found["Key"] for found in s3.list_objects_v2(Bucket=bucket, Prefix=prefix).get("Contents", [])]


def put(key: str, parts: list[bytes], options: dict) -> None:
    name = dict(Bucket="app", Key=key)
    if len(parts) == 1:
        s3.put_object(**name, Body=parts[0], **options)
        return
    name["UploadId"] = s3.create_multipart_upload(**name, **options)["UploadId"]
    client_key = CUSTOMER_KEY if options is CUSTOMER_KEY else {}
    sent = [
        dict(PartNumber=nth, ETag=s3.upload_part(**name, PartNumber=nth, Body=body, **client_key)["ETag"])
        for nth, body in enumerate(parts, 1)
    ]
    s3.complete_multipart_upload(**name, MultipartUpload=dict(Parts=sent))


def described(bucket: str, key: str) -> dict:
    """Returns all that a copy must keep."""
    found = s3.get_object(Bucket=bucket, Key=key, **(CUSTOMER_KEY if key.endswith("client") else {}))
    fields = [*HEADERS, *KMS, "SSECustomerKeyMD5", "ETag"]
    tags = s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"]
    return {field: found.get(field) for field in fields} | dict(body=found["Body"].read(), tags=tags)


def write_target() -> None:
    Path("client.key").write_text(CUSTOMER_KEY["SSECustomerKey"])
    server.kvfs("kms", "create", "invoices")
    s3.create_bucket(Bucket="app")
    for key, (parts, options) in OBJECTS.items():
        put(key, parts, options)
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket="locked", Key="held", Body=b"x", ACL="authenticated-read", ObjectLockLegalHoldStatus="ON")
    Path("offsite.key").write_text(json.dumps(server.kvfs("backup", "add", "offsite")))
    line = f"backup run target --from http://{server.place.s3} --key offsite.key --once"
    subprocess.run([KVFS, *line.split()], check=True)


def check_copies() -> None:
    assert counts(get(f"app s3://copy -r {KEYS}", **SECRET)) == (len(OBJECTS), 0, 0)
    assert keys("copy") == sorted(OBJECTS)
    for key in OBJECTS:
        original, copy = described("app", key), described("copy", key)
        if key == "large/whole":
            # It is too long for one part in memory.
            assert copy["ETag"].endswith('-5"'), copy["ETag"]
            copy["ETag"] = original["ETag"]
        assert copy == original, [(key, field) for field in copy if copy[field] != original[field]]
    assert counts(get(f"app s3://copy -r {KEYS}", **SECRET)) == (0, len(OBJECTS), 0)
    assert counts(get("app/site s3://app/site -r --force")) == (0, 4, 0)


def check_names() -> None:
    get("app/site/app.js s3://names")
    get("app/site/app.js s3://names/in/")
    get("app/site/app.js s3://names/other.js")
    get("app/site/users s3://names/people -r")
    assert keys("names") == ["app.js", "in/app.js", "other.js", "people/1//avatar"]
    for path in ["names/local", "kvfs:names/local"]:
        get(f"app/site/users {path} -r")
        assert Path(path, "1/%/avatar").read_bytes() == b"picture"
    assert keys("names", "local") == []
    get("app/site/app.js s3:///key", 2)


def check_replacement() -> None:
    s3.put_object(Bucket="copy", Key="site/users/1//avatar", Body=b"another", ContentType="image/png")
    s3.put_object(Bucket="copy", Key="site/folder/", Body=b"", CacheControl="no-store")
    s3.delete_object_tagging(Bucket="copy", Key="site/app.js")
    s3.put_object(Bucket="copy", Key="site/parts", Body=bytes(6 * MIB + 3), Tagging=TAGS, **HEADERS)
    s3.put_object(Bucket="copy", Key="secret/managed", Body=b"managed")
    changed = ["site/users/1//avatar", "site/folder/", "site/app.js", "site/parts", "secret/managed"]
    before = [described("copy", key) for key in changed]
    for folder, left_out in [("site", 4), ("secret", 1)]:
        report = get(f"app/{folder} s3://copy/{folder} -r {KEYS}", 10, **SECRET)
        assert (report["objects"], report["left_out"]) == (0, left_out), report
        assert all("--force" in problem for problem in report["problems"]), report

    # This key cannot see that the objects exist, so only the condition of the write protects them.
    policy = dict(Effect="Allow", Action=["s3:PutObject", "s3:PutObjectTagging"], Resource="arn:aws:s3:::copy/*")
    Path("a/write.json").write_text(json.dumps(dict(Version="2012-10-17", Statement=[policy])))
    writer = server.kvfs("user", "add", "writer", "--policy", "write.json")
    writer = server.store(writer["id"], writer["secret"]).as_own()
    assert counts(get("app/site s3://copy/site -r", 10, **writer)) == (0, 0, 4)
    assert [described("copy", key) for key in changed] == before

    assert get("app/site s3://copy/site -r --force")["objects"] == 4
    get("app/secret/managed s3://copy/secret/ --force", **SECRET)
    assert all(described("copy", key) == described("app", key) for key in changed)


def check_encryption() -> None:
    """An object that cannot get its encryption again is left out, and never stored without it."""
    get("app/secret/managed s3://bare", 10)
    get("app/secret/kms s3://bare", 10)
    assert keys("bare") == []
    server.kvfs("kms", "disable", "invoices")
    assert counts(get("app/secret s3://bare -r", 10, **SECRET)) == (2, 0, 2)
    assert keys("bare") == ["empty", "managed"]
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="bare")


def check_acls_and_locks() -> None:
    get("locked/held s3://locked/copy")
    for key, grants, hold in [("held", 2, "ON"), ("copy", 1, None)]:
        assert len(s3.get_object_acl(Bucket="locked", Key=key)["Grants"]) == grants, key
        assert s3.head_object(Bucket="locked", Key=key).get("ObjectLockLegalHoldStatus") == hold, key


def check_lost_content() -> None:
    """An object whose metadata is equal is still replaced if the store cannot read it."""
    parts = OBJECTS["site/parts"][0]
    server.stop()
    files = [path for path in Path("a").rglob("*") if path.is_file() and MIB < path.stat().st_size < 5 * MIB]
    lost = [path for path in files if parts[0][:64] in path.read_bytes()]
    assert lost
    for path in lost:
        path.unlink()
    server.start().ready()
    assert counts(get("app/site s3://app/site -r --force")) == (1, 3, 0)
    assert s3.get_object(Bucket="app", Key="site/parts")["Body"].read() == b"".join(parts)


def check_damage() -> None:
    """An object whose last part is lost does not appear, and leaves no upload behind."""
    damaged = 0
    for pack in Path("target/packs").iterdir():
        content, offset = bytearray(pack.read_bytes()), 0
        # Each record begins with its length. The last part of `site/parts` has three bytes.
        while offset < len(content) - 4:
            length = int.from_bytes(content[offset : offset + 4], "little")
            if length == 3:
                content[offset + 4] ^= 1
                damaged += 1
            offset += length + 20
        pack.write_bytes(content)
    assert damaged > 0
    assert get("app/site/parts s3://damaged", 11)["lost"] == 1
    assert keys("damaged") == [] and "Uploads" not in s3.list_multipart_uploads(Bucket="damaged")


server = Machine("a", **ROOT, **SECRET).start().ready()
store = server.store()
s3 = store.s3
write_target()
check_copies()
check_names()
check_replacement()
check_encryption()
check_acls_and_locks()
check_lost_content()
check_damage()
server.stop()
print("objects came back into a bucket with their headers, tags and encryption")
