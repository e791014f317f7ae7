"""Responses that programs expect from S3, and values as people type them. With `ranges`, the cost of a range."""

import json
import os
import socket
import sys
import traceback
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import stores
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from machines import ROOT, Machine
from stores import KVFS, Store, refusal, until

MIB = 1 << 20
KEY = tuple(ROOT.values())
machine = Machine("a", KVFS_S3_DAY="10s", KVFS_REPAIR_RATE="800Mb/s", **ROOT).start().ready()
URL = f"http://{machine.place.s3}"
s3 = Store(URL, *KEY).wait().s3


def signed(method, path, headers, body):
    request = AWSRequest(method, URL + path, headers, body)
    S3SigV4Auth(Credentials(*KEY), "s3", "us-east-1").add_auth(request)
    return dict(request.headers)


def send(method, path, headers=None, body=None):
    request = urllib.request.Request(URL + path, body, signed(method, path, headers, body), method=method)
    try:
        response = urllib.request.urlopen(request)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.headers, response.read()


def upload(bucket, key, bodies, **options):
    """Returns the arguments that name a new upload, and its parts."""
    name = dict(Bucket=bucket, Key=key)
    name["UploadId"] = s3.create_multipart_upload(**name, ChecksumAlgorithm="CRC32", **options)["UploadId"]
    sent = [
        s3.upload_part(**name, PartNumber=nth, Body=body, ChecksumAlgorithm="CRC32")
        for nth, body in enumerate(bodies, 1)
    ]
    return name, [
        dict(PartNumber=nth, ETag=part["ETag"], ChecksumCRC32=part["ChecksumCRC32"]) for nth, part in enumerate(sent, 1)
    ]


def complete(name, parts):
    s3.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})
    return parts


def set_versioning(bucket, status="Enabled"):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def deny(bucket, action, keys, **more):
    statement = dict(Effect="Deny", Principal="*", Action=action, Resource=f"arn:aws:s3:::{bucket}/{keys}", **more)
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))


def a_sent_time_destroys_no_protected_version(bucket):
    def backdate(request, **_):
        request.headers["x-amz-kvfs-source"] = "mark"
        request.headers["x-amz-kvfs-source-time"] = "1000000000000"

    writer = Store(URL, *KEY).s3
    writer.meta.events.register("before-sign.s3", backdate)
    deny(bucket, "s3:DeleteObjectVersion", "kept/*")
    writer.put_object(Bucket=bucket, Key="kept/unversioned")
    assert s3.head_object(Bucket=bucket, Key="kept/unversioned")["LastModified"].year == 2001

    set_versioning(bucket)
    keys = ["kept/put", "kept/copy", "kept/upload", "kept/marker", "kept/batch", "open"]
    good = {key: s3.put_object(Bucket=bucket, Key=key, Body=b"good")["VersionId"] for key in keys}
    writer.put_object(Bucket=bucket, Key="kept/put")
    writer.copy_object(Bucket=bucket, Key="kept/copy", CopySource=f"{bucket}/open")
    name, parts = upload(bucket, "kept/upload", [b"x"])
    writer.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})
    writer.delete_object(Bucket=bucket, Key="kept/marker")
    assert writer.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "kept/batch"}]})["Deleted"]
    writer.put_object(Bucket=bucket, Key="open")

    # A pass reaches the unprotected key last.
    rule = dict(Status="Enabled", Filter={}, NoncurrentVersionExpiration={"NoncurrentDays": 900})
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    until(lambda: refusal(s3.head_object, Bucket=bucket, Key="open", VersionId=good["open"]))
    lost = [key for key in keys if refusal(s3.head_object, Bucket=bucket, Key=key, VersionId=good[key])]
    assert lost == ["open"], lost

    deny(bucket, "s3:DeleteObjectVersion", "*", Condition={"StringLike": {"s3:VersionId": "*"}})
    writer.put_object(Bucket=bucket, Key="by-id")
    assert s3.head_object(Bucket=bucket, Key="by-id")["LastModified"].year > 2001


def errors_have_the_messages_of_aws(bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"x")
    failed = "At least one of the pre-conditions you specified did not hold"
    for method, path, headers, message in [
        ("GET", "/missing", {}, "The specified key does not exist."),
        ("GET", "/a", {"If-Match": '"0"'}, failed),
        ("PUT", "/a", {"If-None-Match": "*"}, failed),
        ("GET", "/a", {"Range": "bytes=5-"}, "The requested range is not satisfiable"),
        ("GET", "-missing/a", {}, "The specified bucket does not exist"),
        ("DELETE", "", {}, "The bucket you tried to delete is not empty"),
    ]:
        text = send(method, f"/{bucket}{path}", headers)[2].decode()
        assert f"<Message>{message}</Message>" in text, text


def expect_part(path, status, content_range, body):
    for method, expected in [("GET", body), ("HEAD", b"")]:
        found, headers, received = send(method, path)
        assert (found, headers["Content-Range"], received) == (status, content_range, expected), (method, path, found)
        assert headers["Content-Length"] == str(len(body))


def the_only_part_is_a_range(bucket):
    for body, status, content_range in [
        (b"0123456789", 206, "bytes 0-9/10"),
        (b"x", 206, "bytes 0-0/1"),
        (b"", 200, None),
    ]:
        s3.put_object(Bucket=bucket, Key="a", Body=body)
        expect_part(f"/{bucket}/a?partNumber=1", status, content_range, body)


def an_empty_part_is_read(bucket):
    for options in [{}, {"ServerSideEncryption": "AES256"}]:
        complete(*upload(bucket, "a", [bytes(5 * MIB), b""], **options))
        expect_part(f"/{bucket}/a?partNumber=2", 200, None, b"")


def a_failed_condition_needs_no_body(bucket):
    body = bytes(2 * MIB)
    first = {"If-None-Match": "*", "amz-sdk-invocation-id": "first"}
    assert [send("PUT", f"/{bucket}/a", first, body)[0] for _ in range(2)] == [200, 200]
    for key, condition, status in [
        ("a", {"If-None-Match": "*"}, b"412"),
        ("a", {"If-Match": '"0"'}, b"412"),
        ("b", {"If-Match": '"0"'}, b"404"),
        ("b", {"If-None-Match": "*"}, b"100"),
        ("a", {"If-Match": s3.head_object(Bucket=bucket, Key="a")["ETag"]}, b"100"),
        ("a", first, b"100"),
    ]:
        path = f"/{bucket}/{key}"
        headers = signed("PUT", path, condition, body) | {
            "Host": machine.place.s3,
            "Content-Length": len(body),
            "Expect": "100-continue",
        }
        with socket.create_connection(tuple(machine.place.s3.split(":"))) as connection:
            connection.sendall(
                "\r\n".join(
                    [f"PUT {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "\r\n"]
                ).encode()
            )
            assert connection.makefile("rb").readline().split()[1] == status, (key, condition)
    # A client that does not wait gets the response, too.
    assert send("PUT", f"/{bucket}/a", {"If-None-Match": "*"}, body * 8)[0] == 412


def only_the_same_completion_is_repeated(bucket):
    name, parts = upload(bucket, "a", [bytes(5 * MIB), b"x"])
    found = [refusal(complete, name=name, parts=named) for named in (parts[:1], parts, parts[1:], parts[:1])]
    assert found == [None, "NoSuchUpload", "NoSuchUpload", None], found


def a_checksum_in_an_http_trailer_counts(bucket: str) -> None:
    """This is the trailer of HTTP's own chunked encoding, and not that of `aws-chunked`."""
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read-write")
    announced = "x-amz-trailer: x-amz-checksum-crc32\r\n"
    for header, checksum, expected in [
        ("", "AAAAAA==", 400),
        (announced, "AAAAAA==", 400),
        (announced, "NhCmhg==", 200),
    ]:
        head = f"PUT /{bucket}/a HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n{header}\r\n"
        host, port = URL.removeprefix("http://").rsplit(":", 1)
        with socket.create_connection((host, int(port))) as connection:
            connection.sendall(f"{head}5\r\nhello\r\n0\r\nx-amz-checksum-crc32: {checksum}\r\n\r\n".encode())
            status = connection.makefile().readline()
        assert int(status.split()[1]) == expected, (header, checksum, status)


def not_modified_has_no_length(bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"four")
    known = send("HEAD", f"/{bucket}/a")[1]
    for condition in [{"If-None-Match": known["ETag"]}, {"If-Modified-Since": known["Last-Modified"]}]:
        status, headers, _ = send("HEAD", f"/{bucket}/a", condition)
        assert (status, headers["Content-Length"]) == (304, None)


def a_list_continues_after_each_version(bucket):
    for status, key in [(None, "a"), ("Enabled", "b"), ("Suspended", "b"), ("Enabled", "b"), (None, "c")]:
        if status:
            set_versioning(bucket, status)
        s3.put_object(Bucket=bucket, Key=key)
    versions = s3.list_object_versions(Bucket=bucket)["Versions"]
    for nth, version in enumerate(versions, 1):
        rest = s3.list_object_versions(Bucket=bucket, KeyMarker=version["Key"], VersionIdMarker=version["VersionId"])
        assert rest.get("Versions", []) == versions[nth:]
    s3.delete_object(Bucket=bucket, Key="a", VersionId="null")
    assert s3.list_object_versions(Bucket=bucket, KeyMarker="a", VersionIdMarker="null")["Versions"] == versions[1:]


def an_exact_range_has_its_checksum(bucket):
    size = 5 * MIB
    for options in [{}, {"ServerSideEncryption": "AES256"}]:
        body = os.urandom(size + 9)
        one, two = (
            part["ChecksumCRC32"] for part in complete(*upload(bucket, "a", [body[:size], body[size:]], **options))
        )
        whole = s3.put_object(Bucket=bucket, Key="b", Body=body[:9], ChecksumAlgorithm="CRC32")["ChecksumCRC32"]
        for key, start, end, checksum in [
            ("a", 0, size, one),
            ("a", size, size + 9, two),
            ("a", size - 1, size + 9, None),
            ("a", size + 1, size + 9, None),
            ("b", 0, 9, whole),
            ("b", 0, 8, None),
        ]:
            for method, expected in [("GET", body[start:end]), ("HEAD", b"")]:
                _, headers, received = send(
                    method, f"/{bucket}/{key}", {"Range": f"bytes={start}-{end - 1}", "x-amz-checksum-mode": "ENABLED"}
                )
                assert (headers["x-amz-checksum-crc32"], received) == (checksum, expected), (method, key, start)


def a_new_feed_reports_the_end_of_the_old_one(bucket):
    def now():
        return json.loads(send("GET", f"/{bucket}?changes")[2])["now"]

    def status_since(time):
        return send("GET", f"/{bucket}?changes&since={time.replace(':', '%3A')}")[0]

    def keep():
        machine.kvfs("bucket", "history", bucket, "--keep", "1d")

    # A reader switches a feed on, too.
    for switch_on in (keep, now):
        keep()
        time = now()
        until(lambda time=time: now() > time)
        s3.put_object(Bucket=bucket, Key="a")
        assert status_since(time) == 200
        machine.kvfs("bucket", "history", bucket, "--off")
        switch_on()
        assert (status_since(time), status_since(now())) == (410, 200)

    s3.delete_object(Bucket=bucket, Key="a")
    s3.delete_bucket(Bucket=bucket)
    s3.create_bucket(Bucket=bucket)
    now()
    assert status_since(time) == 200


def a_date_can_have_a_space(bucket):
    for date, code in [
        ("2999-01-01 00:00:00Z", "AccessDenied"),
        ("2001-01-01 12:30", None),
        ("2999-01-01 12:30:00 +02:00", "AccessDenied"),
    ]:
        deny(bucket, "s3:PutObject", "*", Condition={"DateLessThan": {"aws:CurrentTime": date}})
        assert refusal(s3.put_object, Bucket=bucket, Key="a") == code
    condition = {"DateLessThan": {"aws:CurrentTime": "2999-01-01 1:30 pm"}}
    assert refusal(deny, bucket=bucket, action="s3:PutObject", keys="*", Condition=condition) == "MalformedPolicy"


def a_year_has_365_days(bucket):
    for text, days in [("1y", 365), ("2 years", 730)]:
        machine.kvfs("bucket", "lifecycle", bucket, "--expire", text)
        assert days in [
            rule["Expiration"]["Days"] for rule in s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
        ]


def a_rate_in_bits_gets_a_warning(_):
    assert "write 95.4MiB/s" in Path("a.log").read_text()


def the_file_of_minio_is_read_as_by_minio(_):
    lines = [
        "MINIO_ROOT_USER=root",
        "MINIO_ROOT_PASSWORD=password # note",
        "A='b' # c",
        'B="b # c"',
        "C=b#c",
        "# old\rMINIO_ROOT_USER=other",
    ]
    Path("config.env").write_bytes("\r\n".join(lines).encode())
    os.symlink(KVFS, "minio")
    address = stores.free_address()
    variables = os.environ | {"MINIO_CONFIG_ENV_FILE": "config.env", "KVFS_CLUSTER_ADDR": stores.free_address()}
    with stores.running(["./minio", "server", "--address", address, "drive"], env=variables, log="minio.log"):
        Store(f"http://{address}", "root", "password # note").wait()
    log = Path("minio.log").read_text()
    assert [nth for nth in range(1, 7) if f"line {nth}: as in MinIO" in log] == [2, 3, 6] and "# note" not in log


def a_range_costs_the_same_with_many_parts(bucket):
    def ticks():
        return sum(map(int, Path(f"/proc/{machine.process.pid}/stat").read_text().split()[13:15]))

    def cost(count):
        name, _ = upload(bucket, "a", [])

        def copy(nth):
            return dict(
                PartNumber=nth,
                ETag=s3.upload_part_copy(**name, PartNumber=nth, CopySource=f"{bucket}/part")["CopyPartResult"]["ETag"],
            )

        with ThreadPoolExecutor(16) as pool:
            complete(name, list(pool.map(copy, range(1, count + 1))))
        before = ticks()
        for nth in range(1000):
            start = nth * 37 % count * 5 * MIB
            assert send("GET", f"/{bucket}/a", {"Range": f"bytes={start}-{start + 4095}"})[0] == 206
        return (ticks() - before) / os.sysconf("SC_CLK_TCK")

    s3.put_object(Bucket=bucket, Key="part", Body=os.urandom(5 * MIB), ChecksumAlgorithm="CRC32")
    few, many = cost(2), cost(10_000)
    print(f"processor time of a range: {few} ms with 2 parts, {many} ms with 10,000")
    assert many < 1.5 * few


CHECKS = [
    a_sent_time_destroys_no_protected_version,
    errors_have_the_messages_of_aws,
    the_only_part_is_a_range,
    an_empty_part_is_read,
    a_failed_condition_needs_no_body,
    only_the_same_completion_is_repeated,
    a_checksum_in_an_http_trailer_counts,
    not_modified_has_no_length,
    a_list_continues_after_each_version,
    an_exact_range_has_its_checksum,
    a_new_feed_reports_the_end_of_the_old_one,
    a_date_can_have_a_space,
    a_year_has_365_days,
    a_rate_in_bits_gets_a_warning,
    the_file_of_minio_is_read_as_by_minio,
]
failures = []
for check in [a_range_costs_the_same_with_many_parts] if "ranges" in sys.argv else CHECKS:
    own = check.__name__.replace("_", "-")
    s3.create_bucket(Bucket=own)
    try:
        check(own)
    except (AssertionError, ClientError):
        traceback.print_exc()
        failures.append(own)
assert not failures, failures
