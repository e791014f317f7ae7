"""Delta Lake: two writers append to one table at once, with conditional puts."""
import os
from concurrent.futures import ThreadPoolExecutor

import boto3
import pyarrow as pa
from deltalake import DeltaTable, write_deltalake

bucket = os.environ["BUCKET"]
boto3.client("s3").create_bucket(Bucket=bucket)
options = {"AWS_ALLOW_HTTP": "true", "conditional_put": "etag"}
address = f"s3://{bucket}/table"
APPENDS = 20


def append(writer):
    for nth in range(APPENDS):
        rows = pa.table({"writer": [writer], "nth": [nth]})
        write_deltalake(address, rows, mode="append", storage_options=options)


write_deltalake(address, pa.table({"writer": [0], "nth": [0]}), storage_options=options)
with ThreadPoolExecutor(2) as pool:
    for done in [pool.submit(append, writer) for writer in (1, 2)]:
        done.result()
table = DeltaTable(address, storage_options=options)
assert table.version() == 2 * APPENDS, table.version()
assert len(table.to_pyarrow_table()) == 2 * APPENDS + 1
# At a normal end, threads of the libraries sometimes abort the interpreter.
os._exit(0)
