"""Server-side encryption as the manual describes it: every way to write, keys and their roots, recovery, damage, and the format."""

import base64
import hashlib
import hmac
import json
import os
import random
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

import decrypt_body
import stores
from botocore.exceptions import BotoCoreError, ClientError
from decrypt_body import PACKET_BYTES, TAG_BYTES, decrypt
from stores import KVFS, Store, until

MARKER = b"MARKER OF "
CLIENT_KEY = hashlib.sha256(b"the key of a client").digest()
OTHER_CLIENT_KEY = hashlib.sha256(b"the key of another client").digest()
FIRST_MASTER = hashlib.sha256(b"the first master key").hexdigest()
SECOND_MASTER = hashlib.sha256(b"the second master key").hexdigest()

SSE_S3 = dict(ServerSideEncryption="AES256")
SSE_KMS = dict(ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
SSE_C = dict(SSECustomerAlgorithm="AES256", SSECustomerKey=CLIENT_KEY)
KINDS = {"s3": SSE_S3, "kms": SSE_KMS, "c": SSE_C}

# The first part is just above the minimum, and ends within a packet.
FIRST_PART = 5 * 2**20 + 7
MEDIUM = 3 * PACKET_BYTES + 11
# Small chunks give short objects several of them.
CHUNK_BYTES = 4 * PACKET_BYTES


class Up:
    """A `kvfs up` in a directory that also has its logs, and the objects that it must have."""

    def __init__(self, name):
        self.home, self.process, self.objects = Path(name).absolute(), None, {}
        self.home.mkdir()
        self.settings = dict(UP_RESERVE_BYTES="0", UP_CHUNK_SIZE=str(CHUNK_BYTES), KVFS_LOG="debug")
        self.settings |= dict(UP_S3_AUDIT_LOG="requests.jsonl", UP_WAL_PATH="changes.jsonl")
        # Garbage stays, so that the search sees it and no file disappears after a backup.
        self.settings |= dict(UP_GC_DELAY="1h")
        # Some checks read or change the file of a chunk.
        self.settings |= dict(UP_SEGMENTS="false")

    def start(self, **settings):
        """Starts the store, and stops it first if it runs. Does not wait until it is ready."""
        self.stop()
        address = stores.free_address()
        variables = os.environ | self.settings | settings | dict(UP_ADDR=address)
        self.process = stores.start_server([KVFS, "up"], cwd=self.home, env=variables, log=self.home / "log")
        self.url = f"http://{address}"
        until(lambda: self.get("/healthz")[0] == 200 and address in (self.home / "kvfs-data/client.toml").read_text())
        access = self.json("keys", "env")
        self.s3 = Store(self.url, access["AWS_ACCESS_KEY_ID"], access["AWS_SECRET_ACCESS_KEY"]).s3
        # A retry would hide an error, or delay one that is expected.
        self.s3.meta.events.unregister("needs-retry.s3", unique_id="retry-config-s3")
        return self

    def ready(self):
        until(lambda: self.get("/readyz")[0] == 200)
        return self

    def stop(self):
        if self.process:
            self.process.terminate()
            assert self.process.wait(120) == 0
            self.process = None

    def get(self, path):
        assert self.process.poll() is None, (self.home / "log").read_text()[-3000:]
        return http(self.url + path)

    def kvfs(self, *arguments, code=0, stdin=b"", **variables):
        """Runs a command, checks its exit code, and returns its output. `code=None` expects any failure."""
        done = subprocess.run(
            [KVFS, *arguments],
            cwd=self.home,
            env=os.environ | variables,
            input=stdin,
            capture_output=True,
            timeout=240,
            check=False,
        )
        is_expected = done.returncode > 0 if code is None else done.returncode == code
        assert is_expected, (
            f"kvfs {arguments}: exit code {done.returncode}\n{done.stdout[:2000]}\n{done.stderr[-2000:]}"
        )
        return done.stdout

    def json(self, *arguments, **options):
        return json.loads(self.kvfs(*arguments, "--output", "json", **options))

    def expect(self, path, content, kind):
        self.objects[path] = content, kind

    def put(self, path, size, kind):
        self.expect(path, marked(path, size), kind)
        return self.s3.put_object(**named(path), Body=marked(path, size), **kind)

    def read(self, path, **options):
        return self.s3.get_object(**named(path), **client_key(self.objects[path][1]), **options)["Body"].read()

    def check(self, path):
        """Reads an object whole, and by ranges across the ends of packets, chunks and parts."""
        content, kind = self.objects[path]
        found = self.s3.head_object(**named(path), **client_key(kind))
        assert found["ContentLength"] == len(content), path
        for field in "ServerSideEncryption", "SSECustomerAlgorithm":
            assert found.get(field) == kind.get(field), (path, found)
        assert found.get("SSEKMSKeyId", "").endswith(kind.get("SSEKMSKeyId", "")), (path, found)
        assert self.read(path) == content, path

        borders = [1, PACKET_BYTES, CHUNK_BYTES, FIRST_PART, FIRST_PART + PACKET_BYTES, len(content) - 1]
        ranges = [(border - 1, border) for border in borders] + [
            (PACKET_BYTES, 2 * PACKET_BYTES - 1),
            (FIRST_PART - 70_000, FIRST_PART + 70_000),
        ]
        for first, last in ranges:
            if 0 <= first < len(content):
                assert self.read(path, Range=f"bytes={first}-{last}") == content[first : last + 1], (path, first, last)

    def check_all(self):
        for path, (content, _) in self.objects.items():
            assert self.read(path) == content, path

    def envelope(self, path):
        return self.json("inspect", path)["encryption"]

    def chunk_files(self, path):
        """Returns the files of each chunk, once all three copies exist."""

        def copies(name):
            files = list(self.home.glob(f"kvfs-data/nodes/*/chunks/{name[:2]}/{name[2:]}"))
            return len(files) == 3 and files

        return [until(lambda chunk=chunk: copies(chunk["chunk_id"])) for chunk in self.json("inspect", path)["chunks"]]

    def search(self, secrets):
        """Returns the names in all markers in the files of the stopped store. Fails if a file has one of the secrets."""
        names = set()
        for file in filter(Path.is_file, self.home.rglob("*")):
            content = file.read_bytes()
            names.update(name.decode() for name in re.findall(MARKER + rb"([\w/-]+);", content))
            for secret in secrets:
                assert secret not in content, f"{file} contains {secret}"
        return names


def marked(path, size):
    """Returns random bytes, with a marker that names the object in every 1,000 of them."""
    generator = random.Random(path)
    return b"".join(
        (MARKER + path.encode() + b";" + generator.randbytes(1000))[:1000] for _ in range(size // 1000 + 1)
    )[:size]


def named(path):
    return dict(zip(["Bucket", "Key"], path.split("/", 1), strict=True))


def client_key(kind, prefix=""):
    return {prefix + name: value for name, value in kind.items() if name.startswith("SSECustomer")}


def headers_of(kind):
    names = dict(ServerSideEncryption="", SSEKMSKeyId="-aws-kms-key-id", SSECustomerAlgorithm="-customer-algorithm")
    values = {suffix: kind[name] for name, suffix in names.items() if name in kind}
    if key := kind.get("SSECustomerKey"):
        values["-customer-key"] = base64.b64encode(key).decode()
        values["-customer-key-md5"] = base64.b64encode(hashlib.md5(key).digest()).decode()
    return {f"x-amz-server-side-encryption{suffix}": value for suffix, value in values.items()}


def spellings(key):
    """Returns a key as a file, a header, a URL or a debug line would have it."""
    text = base64.b64encode(key).decode()
    return [
        key,
        *(it.encode() for it in [text.rstrip("="), urllib.parse.quote(text, safe=""), key.hex(), str(list(key))]),
    ]


def http(url, data=None, method=None, headers=None):
    try:
        with urllib.request.urlopen(
            urllib.request.Request(url, data, headers or {}, method=method), timeout=120
        ) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def status(call, *arguments, **options):
    """Returns the status of a refused call, or else 200."""
    try:
        call(*arguments, **options)
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]
    return 200


def key_file(name, *lines):
    path = Path(name).absolute()
    path.write_text("".join(f"{line}\n" for line in lines))
    path.chmod(0o600)
    return str(path)


def post_form(up, path, kind):
    fields = headers_of(kind)
    form = up.s3.generate_presigned_post(
        **named(path), Fields=fields, Conditions=[{name: value} for name, value in fields.items()]
    )
    body = "".join(
        f'--border\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
        for name, value in form["fields"].items()
    )
    body += '--border\r\nContent-Disposition: form-data; name="file"; filename="file"\r\n\r\n'
    body = body.encode() + marked(path, MEDIUM) + b"\r\n--border--\r\n"
    response = http(form["url"], body, headers={"content-type": "multipart/form-data; boundary=border"})
    assert response[0] == 204, (path, response)
    up.expect(path, marked(path, MEDIUM), kind)


def put_presigned(up, path, kind):
    url = up.s3.generate_presigned_url("put_object", named(path) | kind)
    response = http(url, marked(path, MEDIUM), "PUT", headers_of(kind) | {"content-type": "text/plain"})
    assert response[0] == 200, (path, response)
    up.expect(path, marked(path, MEDIUM), kind)


def copy(up, source, path, kind):
    content, source_kind = up.objects[source]
    up.s3.copy_object(**named(path), CopySource=source, **kind, **client_key(source_kind, "CopySource"))
    up.expect(path, content, kind)


def put_parts(up, path, kind, source):
    """Sends the first part twice, and copies the second from the middle of `source`."""
    upload = (
        named(path) | client_key(kind) | dict(UploadId=up.s3.create_multipart_upload(**named(path), **kind)["UploadId"])
    )
    content, source_kind = up.objects[source]
    up.s3.upload_part(**upload, PartNumber=1, Body=marked(path, 100))
    first = up.s3.upload_part(**upload, PartNumber=1, Body=marked(path, FIRST_PART))
    second = up.s3.upload_part_copy(
        **upload,
        PartNumber=2,
        CopySource=source,
        CopySourceRange="bytes=5-140000",
        **client_key(source_kind, "CopySource"),
    )
    parts = [dict(PartNumber=1, ETag=first["ETag"]), dict(PartNumber=2, ETag=second["CopyPartResult"]["ETag"])]
    up.s3.complete_multipart_upload(**named(path), UploadId=upload["UploadId"], MultipartUpload=dict(Parts=parts))
    up.expect(path, marked(path, FIRST_PART) + content[5:140_001], kind)
    assert up.read(path, PartNumber=2) == content[5:140_001], path


def write_with_s3(up, bucket, kind, source):
    """Writes in each way that S3 has. `source` is an object with another key."""
    for size in 0, 100, PACKET_BYTES, MEDIUM, 2 * CHUNK_BYTES + 1:
        up.put(f"{bucket}/put-{size}", size, kind)
    post_form(up, f"{bucket}/form", kind)
    put_presigned(up, f"{bucket}/presigned", kind)
    copy(up, f"{bucket}/put-{MEDIUM}", f"{bucket}/same-key", kind)
    copy(up, source, f"{bucket}/other-key", kind)
    put_parts(up, f"{bucket}/parts", kind, source)


def write_every_way(up):
    up.kvfs("kms", "create", "finance")
    for bucket in "plain", "sse-s3", "sse-kms", "sse-c", "default":
        up.s3.create_bucket(Bucket=bucket)
    up.put("plain/small", 100, {})
    up.put("plain/medium", MEDIUM, {})
    up.put("plain/source", MEDIUM, SSE_C | dict(SSECustomerKey=OTHER_CLIENT_KEY))
    for name, kind in KINDS.items():
        write_with_s3(up, f"sse-{name}", kind, "plain/source")

    # No request to this bucket asks for encryption.
    up.kvfs("bucket", "encrypt", "default", "--key", "finance")
    write_with_s3(up, "default", {}, "plain/source")
    copy(up, "plain/medium", "default/from-plain", {})
    for name, size, *options in [
        ("small", 100),
        ("large", 600_000),
        ("cdc", 600_000, "--chunk-mode", "cdc"),
        ("ec", 1_200_000, "--ec", "2+1"),
    ]:
        path = f"default/native-{name}"
        up.kvfs("put", "-", path, *options, stdin=marked(path, size))
        up.expect(path, marked(path, size), {})
        assert up.kvfs("get", path, "-") == marked(path, size), path

    source = stores.here()
    source.s3.create_bucket(Bucket="imported")
    source.s3.put_object(**named("imported/a"), Body=marked("imported/a", MEDIUM))
    up.s3.create_bucket(Bucket="imported")
    rule = dict(ApplyServerSideEncryptionByDefault=dict(SSEAlgorithm="AES256"))
    up.s3.put_bucket_encryption(Bucket="imported", ServerSideEncryptionConfiguration=dict(Rules=[rule]))
    up.kvfs("import", "--from", source.url, "s3://imported")
    up.expect("imported/a", marked("imported/a", MEDIUM), SSE_S3)

    up.start(UP_ENCRYPT_NEW_BUCKETS="true").ready()
    up.s3.create_bucket(Bucket="new-s3")
    up.put("new-s3/a", MEDIUM, {})
    up.kvfs("put", "-", "new-native/a", stdin=marked("new-native/a", MEDIUM))
    for path in "new-s3/a", "new-native/a":
        up.expect(path, marked(path, MEDIUM), SSE_S3)

    for path, (content, _) in up.objects.items():
        if path.startswith("default/"):
            up.expect(path, content, SSE_KMS)
        up.check(path)


def check_client_keys(up):
    name = named("sse-c/put-100")
    assert status(up.s3.get_object, **name) == 400
    assert status(up.s3.get_object, **name, **SSE_C | dict(SSECustomerKey=OTHER_CLIENT_KEY)) in (400, 403)
    assert up.kvfs("get", "sse-c/put-100", "-", code=None) == b""
    # Whether or not a key in the query is accepted, it must not reach a log.
    up.get("/sse-c/put-100?" + urllib.parse.urlencode(headers_of(SSE_C)))


def check_format(up):
    decrypt_body.check_golden()

    path = "sse-c/format"
    etag = up.put(path, CHUNK_BYTES + MEDIUM, SSE_C)["ETag"]
    content = up.objects[path][0]
    body = b"".join(files[0].read_bytes() for files in up.chunk_files(path))
    assert decrypt(CLIENT_KEY, bytes.fromhex(up.envelope(path)["salt"]), body) == content
    assert (
        etag.strip('"')
        == hmac.digest(CLIENT_KEY, b"kvfs entity tag" + hashlib.md5(content).hexdigest().encode(), "sha256")[:16].hex()
    )

    salt = up.envelope(path)["salt"]
    up.put(path, CHUNK_BYTES + MEDIUM, SSE_C)
    assert up.envelope(path)["salt"] != salt


def check_recovery(up):
    # These rows make the backup longer than a packet.
    for number in range(40):
        up.s3.put_object(**named(f"plain/rows-{number}"), Metadata=dict(filler=os.urandom(950).hex()))
        up.expect(f"plain/rows-{number}", b"", {})
    backup_key = key_file("backup.key", SECOND_MASTER)

    def back_up_all_copies():
        """The last copy of a write is recorded a moment later, and the store writes backups of its own."""
        Path("backup.enc").unlink(missing_ok=True)
        applied = up.json("status")["consensus"]["applied"]
        data = up.json("status")["data"]
        is_complete = data["state"] == "safe" and not data["arriving"]
        return (
            is_complete
            and up.json("meta", "backup", "--out", "../backup.enc", "--key-file", backup_key)["index"] == applied
        )

    until(back_up_all_copies)
    up.stop()
    encrypted = Path("backup.enc").read_bytes()
    up.kvfs("meta", "decrypt", "../backup.enc", "--key-file", backup_key, "--out", "../backup.kvfs")
    plain = Path("backup.kvfs").read_bytes()
    assert b"presigned" in plain and b"presigned" not in encrypted
    assert encrypted[:8] == b"kvfsenc1" and decrypt(SECOND_MASTER.encode(), encrypted[8:40], encrypted[40:]) == plain

    up.kvfs(
        "meta",
        "decrypt",
        "../backup.enc",
        "--key-file",
        key_file("wrong.key", FIRST_MASTER),
        "--out",
        "../refused",
        code=None,
    )
    # After the salt and after a packet, no tag is wrong.
    for length in 0, 20, 40, 40 + PACKET_BYTES + TAG_BYTES, len(encrypted) - 1:
        Path("cut.enc").write_bytes(encrypted[:length])
        up.kvfs("meta", "decrypt", "../cut.enc", "--key-file", backup_key, "--out", "../refused", code=None)
    assert not list(Path().glob("refused*"))

    up.kvfs("fsck", "--meta", "../backup.kvfs", "--node", *up.home.glob("kvfs-data/nodes/*"))
    secret = (up.home / "kvfs-data/secrets/cluster").read_text()
    Path("client.key").write_bytes(CLIENT_KEY)
    Path("client.key").chmod(0o600)
    recover(up, "no-key", lambda kind: not kind)
    recover(up, "cluster-secret", lambda kind: not client_key(kind), KVFS_CLUSTER_SECRET=secret)
    recover(up, "client-key", lambda kind: kind in ({}, SSE_C), "--client-key-file", "../client.key")


def recover(up, directory, opens, *options, **variables):
    """Checks that `kvfs recover` writes the objects for whose kind `opens` is true, and lists the others as locked."""
    wanted = {path: content for path, (content, kind) in up.objects.items() if opens(kind)}
    locked = up.objects.keys() - wanted.keys()
    nodes = up.home.glob("kvfs-data/nodes/*")
    report = up.json(
        "recover",
        "--meta",
        "../backup.kvfs",
        "--to",
        f"../{directory}",
        *options,
        "--node",
        *nodes,
        code=11 if locked else 0,
        **variables,
    )
    found = {
        str(file.relative_to(directory)): file.read_bytes() for file in Path(directory).rglob("*") if file.is_file()
    }
    assert found.keys() == wanted.keys(), (directory, found.keys() ^ wanted.keys())
    assert found == wanted, directory
    assert not report["lost"] and len(report.get("locked", [])) == len(locked), report


def check_named_keys(up):
    up.s3.create_bucket(Bucket="keys")
    assert status(up.s3.put_object, **named("keys/refused"), **SSE_KMS) == 400
    up.kvfs("kms", "create", "finance")
    up.kvfs("kms", "create", "finance", code=None)
    up.put("keys/default", MEDIUM, SSE_S3)
    up.put("keys/old", MEDIUM, SSE_KMS)
    up.put("keys/moved", MEDIUM, SSE_KMS)

    up.kvfs("kms", "rotate", "finance")
    until(lambda: up.put("keys/new", MEDIUM, SSE_KMS) and up.envelope("keys/new")["key"] == "finance/2")
    copy(up, "keys/moved", "keys/moved", SSE_KMS)
    assert [up.envelope(f"keys/{name}")["key"] for name in ["old", "moved"]] == ["finance/1", "finance/2"]
    up.check_all()

    up.s3.put_object(**named("keys/deleted"), Body=b"a", **SSE_KMS)
    up.kvfs("kms", "disable", "finance")
    until(lambda: status(up.read, "keys/old") == 403)
    assert status(up.read, "keys/new") == 403
    assert status(up.s3.put_object, **named("keys/refused"), **SSE_KMS) == 403
    for kind in {}, SSE_S3, SSE_KMS:
        assert status(up.s3.copy_object, **named("keys/refused"), CopySource="keys/new", **kind) == 403, kind
    assert up.kvfs("get", "keys/old", "-", code=None) == b""
    up.s3.head_object(**named("keys/old"))
    up.s3.delete_object(**named("keys/deleted"))
    assert up.s3.list_objects_v2(Bucket="keys")["KeyCount"] == len(up.objects)
    up.check("keys/default")

    up.kvfs("kms", "enable", "finance")
    until(lambda: up.read("keys/old"))
    up.check_all()


def check_locked(up, **settings):
    """Starts the store without the root of its keys."""
    up.start(**settings)
    until(lambda: re.search(b"default|finance", up.get("/readyz")[1]))
    assert up.get("/readyz")[0] == 503
    until(up.s3.list_buckets)
    for path, (_, kind) in up.objects.items():
        assert status(up.read, path) == 503, path
        assert status(up.s3.put_object, **named("keys/refused"), Body=b"a", **kind) == 503, kind


def versions(up):
    return sorted((key["name"], key["version"], key["created_at"]) for key in up.json("kms", "list")["keys"])


def check_roots(up):
    first = key_file("first.key", FIRST_MASTER)
    second = key_file("second.key", SECOND_MASTER)
    before = versions(up), [up.json("inspect", path)["chunks"][0]["chunk_id"] for path in up.objects]

    up.kvfs("kms", "rewrap", "--root", "file", code=None)
    up.start(UP_MASTER_KEY_FILE=first).ready().kvfs("kms", "rewrap", "--root", "file")
    up.check_all()
    check_locked(up)
    check_locked(up, UP_MASTER_KEY_FILE=second)

    up.start(UP_MASTER_KEY_FILE=key_file("both.key", SECOND_MASTER, FIRST_MASTER)).ready().check_all()
    up.kvfs("kms", "rewrap", "--root", "file")
    os.remove("backup.kvfs")
    up.kvfs("meta", "backup", "--out", "../backup.kvfs")
    up.stop()
    secret = (up.home / "kvfs-data/secrets/cluster").read_text()
    recover(up, "old-roots", lambda _: False, "--master-key-file", first, KVFS_CLUSTER_SECRET=secret)
    recover(up, "master-key", lambda _: True, "--master-key-file", second)

    up.start(UP_MASTER_KEY_FILE=second).ready().check_all()
    up.kvfs("kms", "rewrap", "--root", "cluster")

    new_secret = "the second secret of this cluster"
    up.start(KVFS_CLUSTER_SECRET=new_secret, KVFS_OLD_CLUSTER_SECRET=secret).ready().check_all()
    up.start(KVFS_CLUSTER_SECRET=new_secret).ready().check_all()
    assert before == (versions(up), [up.json("inspect", path)["chunks"][0]["chunk_id"] for path in up.objects])


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def check_damage(up):
    """Changes the second packet in all copies of a chunk, so that only its tag can show it."""

    def failures():
        return int(re.search(rb"^kvfs_decryption_failures_total\S* (\d+)", up.get("/metrics")[1], re.MULTILINE)[1])

    path = "keys/damaged"
    up.put(path, MEDIUM, SSE_S3)
    content = up.objects[path][0]
    [files] = up.chunk_files(path)
    chunk = files[0].read_bytes()
    # The 33 bits of the polynomial, in the order in which the CRC reads them.
    polynomial = (0x82F63B78 << 1 | 1) << 8 * (PACKET_BYTES + 1000)
    changed = (int.from_bytes(chunk, "little") ^ polynomial).to_bytes(len(chunk), "little")
    assert crc32c(changed) == crc32c(chunk)
    assert failures() == 0
    for file in files:
        file.write_bytes(changed)

    for first, options in (0, {}), (PACKET_BYTES, dict(Range=f"bytes={PACKET_BYTES}-{PACKET_BYTES + 9}")):
        received = b""
        before = failures()
        try:
            for piece in up.s3.get_object(**named(path), **options)["Body"].iter_chunks():
                received += piece
        except (BotoCoreError, ClientError):
            assert content[first:PACKET_BYTES].startswith(received), options
        else:
            raise AssertionError(f"a changed packet was read without an error: {options}")
        until(lambda before=before: failures() > before)
    assert content[:PACKET_BYTES].startswith(up.kvfs("get", path, "-", code=None))

    target = named("keys/refused")
    upload = up.s3.create_multipart_upload(**target, **SSE_S3)["UploadId"]
    # A new checksum makes the copy read the data, instead of sharing it.
    statuses = [
        status(up.s3.copy_object, **target, CopySource=path, ChecksumAlgorithm="SHA1"),
        status(up.s3.upload_part_copy, **target, UploadId=upload, PartNumber=1, CopySource=path),
    ]
    assert status(up.s3.head_object, **target) == 404
    assert not up.s3.list_parts(**target, UploadId=upload).get("Parts")
    assert min(statuses) >= 500, f"damage is no fault of the client: {statuses}"


def main():
    up = Up("paths").start().ready()
    write_every_way(up)
    check_client_keys(up)
    print(f"{len(up.objects)} objects read back whole and by ranges")
    check_format(up)
    print("the description of the format decrypts a stored body and a fresh one")
    check_recovery(up)
    print("backups are encrypted, and each key recovers its objects and no others")
    found = up.search(spellings(CLIENT_KEY) + spellings(OTHER_CLIENT_KEY))
    assert found == {"plain/small", "plain/medium"}, found
    print("the files and logs contain the two plain objects, no other, and no key of a client")

    up = Up("keys").start().ready()
    check_named_keys(up)
    check_roots(up)
    print("keys are rotated, disabled and moved to other roots, and a wrong root replaces none")
    check_damage(up)
    print("changed bytes with the same CRC give an error")
    up.stop()
    assert not up.search([FIRST_MASTER.encode(), SECOND_MASTER.encode()])


if __name__ == "__main__":
    main()
