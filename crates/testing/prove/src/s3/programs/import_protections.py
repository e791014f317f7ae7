"""An imported bucket is as private and as encrypted as its source, and a refused sign-in names its cause."""
import json
import os
import subprocess
import urllib.error
import urllib.request

import stores
import strict_store

here = stores.here()


def create(bucket, *statements, **encryption):
    source.s3.create_bucket(Bucket=bucket)
    source.s3.put_object(Bucket=bucket, Key="a", Body=b"a", **encryption)
    common = {"Principal": "*", "Resource": f"arn:aws:s3:::{bucket}/*"}
    if statements:
        source.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [common | it for it in statements]}))


def is_public(bucket):
    try:
        return urllib.request.urlopen(f"{here.url}/{bucket}/a").status == 200
    except urllib.error.HTTPError:
        return False


def encryption(bucket, key):
    found = here.s3.head_object(Bucket=bucket, Key=key)
    return found.get("SSEKMSKeyId") or found.get("ServerSideEncryption")


def blocks():
    public = {"Effect": "Allow", "Action": "s3:GetObject"}
    hidden = {"Effect": "Deny", "Action": "s3:GetBucketPublicAccessBlock", "Resource": "arn:aws:s3:::hidden"}
    for bucket, statements, code in ("blocked", [public], 0), ("hidden", [public, hidden], 10):
        create(bucket, *statements)
        source.s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
        source.imported(f"s3://{bucket}", code=code)
        assert not is_public(bucket), bucket
    source.imported("--skip", "public-access-block", "s3://hidden")
    assert is_public("hidden")


def demanding_policies():
    for bucket, algorithm, expected in ("managed", "AES256", "AES256"), ("named", "aws:kms", "default"):
        demand = {"Effect": "Deny", "Action": "s3:PutObject", "Condition": {"StringNotEquals": {"s3:x-amz-server-side-encryption": algorithm}}}
        create(bucket, demand, ServerSideEncryption=algorithm)
        source.imported(f"s3://{bucket}")
        name = dict(Bucket=bucket, Key="b")
        name["UploadId"] = source.s3.create_multipart_upload(**name, ServerSideEncryption=algorithm)["UploadId"]
        part = {"PartNumber": 1, "ETag": source.s3.upload_part(**name, PartNumber=1, Body=b"b")["ETag"]}
        source.s3.complete_multipart_upload(**name, MultipartUpload={"Parts": [part]})
        source.imported("--delete", f"s3://{bucket}")
        assert encryption(bucket, "a") == encryption(bucket, "b") == expected


def missing_key():
    stores.operate("kms", "create", "finance")
    create("keyed", ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
    stores.operate("bucket", "encrypt", "keyed", "--key", "finance")
    report = source.imported("s3://keyed", code=10)["keyed"]
    assert "default encryption" in report["differences"][0] and encryption("keyed", "a") == "AES256", report
    stores.operate("kms", "create", "finance", directory=".")
    source.imported("s3://keyed")
    here.s3.put_object(Bucket="keyed", Key="b")
    assert encryption("keyed", "b") == "finance"


def mirrors():
    create("mirrored", ServerSideEncryption="AES256")
    here.mirrored(source, "mirrored", "--allow-plaintext")
    assert encryption("mirrored", "a") is None
    here.mirrored(source, "mirrored", "--compare")
    assert encryption("mirrored", "a") == "AES256"


def refused_sign_in():
    sts = strict_store.start()
    sts.refuses = lambda *_: True
    with open("token", "w") as file:
        file.write("a.b.c")
    with open("config", "w") as file:
        file.write("[default]\ncredential_process = /bin/false\n")
    web = dict(AWS_ROLE_ARN="arn:aws:iam::123456789012:role/a", AWS_WEB_IDENTITY_TOKEN_FILE="token", AWS_ENDPOINT_URL_STS=sts.url)
    others = {name: value for name, value in os.environ.items() if "ACCESS_KEY" not in name}
    for variables, cause in (web, "403"), (dict(AWS_CONFIG_FILE="config"), "process"):
        done = subprocess.run(sts.command("--path-style", "s3://any"), env=others | variables, capture_output=True, text=True, check=False)
        assert done.returncode == 1 and cause in done.stderr, done.stderr


with stores.kvfs() as source:
    for check in blocks, demanding_policies, missing_key, mirrors, refused_sign_in:
        check()
