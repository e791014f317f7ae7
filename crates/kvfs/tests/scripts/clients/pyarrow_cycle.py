"""Apache Arrow: Parquet files, of which readers need small ranges."""
import os

import boto3
import pyarrow as pa
import pyarrow.parquet as pq
from pyarrow import fs

files, bucket = os.environ["FILES"], os.environ["BUCKET"]
boto3.client("s3").create_bucket(Bucket=bucket)
store = fs.S3FileSystem(endpoint_override=os.environ["AWS_ENDPOINT_URL"])
table = pa.table({"n": range(1_000_000), "text": [f"row {n}" for n in range(1_000_000)]})
pq.write_table(table, f"{bucket}/table.parquet", filesystem=store, row_group_size=50_000)
found = pq.read_table(
    f"{bucket}/table.parquet", filesystem=store, filters=[("n", ">=", 999_990)]
)
assert found.num_rows == 10 and found["text"][9].as_py() == "row 999999"
with store.open_output_stream(f"{bucket}/big") as out:
    out.write(open(f"{files}/big", "rb").read())
with store.open_input_file(f"{bucket}/big") as found:
    assert found.read() == open(f"{files}/big", "rb").read()
listed = store.get_file_info(fs.FileSelector(os.environ["LISTED"], recursive=True))
assert sum(info.is_file for info in listed) == int(os.environ["KEYS"])
store.delete_dir_contents(bucket)
boto3.client("s3").delete_bucket(Bucket=bucket)
