"""boto3, the AWS library for Python."""
import os
import urllib.request

import boto3

files, bucket, listed = (os.environ[name] for name in ("FILES", "BUCKET", "LISTED"))
s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"])
s3.create_bucket(Bucket=bucket)
for name in ("small", "big"):
    s3.upload_file(f"{files}/{name}", bucket, name)
    s3.download_file(bucket, name, name)
    assert open(name, "rb").read() == open(f"{files}/{name}", "rb").read(), name

big = open("big", "rb").read()
part = s3.get_object(Bucket=bucket, Key="big", Range="bytes=1000000-1000999")
assert part["Body"].read() == big[1000000:1001000]
pages = s3.get_paginator("list_objects_v2").paginate(Bucket=listed, PaginationConfig={"PageSize": int(os.environ["KEYS"]) // 3})
keys = [entry["Key"] for page in pages for entry in page["Contents"]]
assert len(keys) == int(os.environ["KEYS"]) and keys == sorted(keys)

s3.copy({"Bucket": bucket, "Key": "big"}, bucket, "copy")
assert s3.get_object(Bucket=bucket, Key="copy")["Body"].read() == big
url = s3.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": "small"})
assert urllib.request.urlopen(url).read() == open("small", "rb").read()
named = [{"Key": key} for key in ("small", "big", "copy")]
assert len(s3.delete_objects(Bucket=bucket, Delete={"Objects": named})["Deleted"]) == 3
s3.delete_bucket(Bucket=bucket)
