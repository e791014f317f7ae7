"""s3fs of fsspec. It appends with a multipart upload whose first part is a copy of the file."""

import os
from pathlib import Path

import s3fs

path = f"{os.environ['BUCKET']}/log"
store = s3fs.S3FileSystem(endpoint_url=os.environ["AWS_ENDPOINT_URL"])
store.mkdir(os.environ["BUCKET"])
expected = Path(os.environ["FILES"], "big").read_bytes()[: 6 << 20]
store.pipe_file(path, expected)
for nth in range(10):
    line = f"line {nth}\n".encode()
    with store.open(path, "ab") as file:
        file.write(line)
    expected += line
    assert store.cat_file(path) == expected, nth
assert store.cat_file(path, start=len(expected) - 100) == expected[-100:]
