"""Moves four servers of MinIO to three of kvfs with the commands of the manual, while a client writes."""
import os
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from minio_tools import ROOT, mc, policy_file, status, with_key
from stores import KVFS, PORTS, Store, compare, here, start_server

BUCKETS = {"plain": False, "versions": True}
PAGE = Path(os.environ["MANUAL"], "operations/start/import-from-another-store.md").read_text()
FIRST, REST, COMPARE = re.findall(r"^ +kvfs (import .*)", PAGE.split("## The steps")[1].split("\n## ")[0], re.M)

# In a container, MinIO forms no cluster on 127.0.0.1. This address is for examples (RFC 5737).
assert not subprocess.check_output(["ip", "route", "show", "default"]), "this script needs a network of its own"
subprocess.run(["ip", "address", "add", "192.0.2.10/32", "dev", "lo"], check=True)
addresses = [f"192.0.2.10:{PORTS.pop()}" for _ in range(4)]
drives = [f"http://{address}{Path.cwd()}/drive-{nth}" for nth, address in enumerate(addresses)]
settings = dict(MINIO_ROOT_USER=ROOT[0], MINIO_ROOT_PASSWORD=ROOT[1], MINIO_UPDATE="off", MINIO_CALLHOME_ENABLE="off", MINIO_BROWSER="off", MINIO_CI_CD="on")
servers = [start_server([os.environ["MINIO"], "server", "--address", it, *drives], log="minio.log", env=os.environ | settings) for it in addresses]
source, *_ = [Store(f"http://{it}", *ROOT).wait() for it in addresses]
mc(source, "ready s")
mc(source, "mb s/plain")
mc(source, "mb --with-versioning s/versions")
mc(source, "admin user add s app secret-of-app")
mc(source, "admin policy create s", "Read First", policy_file("Allow s3:GetObject plain/*"))
mc(source, "admin policy attach s --user app", "Read First")
Path("long").write_bytes(os.urandom(20 << 20))
source.s3.upload_file("long", "plain", "long")


def change(nth):
    for bucket in BUCKETS:
        source.s3.put_object(Bucket=bucket, Key=f"key-{nth % 150}", Body=os.urandom(4096))
        if nth % 7 == 0:
            source.s3.delete_object(Bucket=bucket, Key=f"key-{nth * 3 % 150}")


def write(stopped):
    for nth in range(200, 1000):
        change(nth)
        if stopped.wait(0.02):
            return


def run(line, *codes):
    done = subprocess.run([KVFS, *line.replace("http://minio:9000", source.url).split()], env=source.variables(), capture_output=True, text=True, check=False)
    assert done.returncode in codes, f"{line}: {done.stdout}{done.stderr}"


def times(store, bucket):
    pages = store.s3.get_paginator("list_object_versions").paginate(Bucket=bucket)
    return sorted((it["Key"], int(it["LastModified"].timestamp())) for page in pages for it in page.get("Versions", []) + page.get("DeleteMarkers", []))


for nth in range(200):
    change(nth)
stopped = threading.Event()
with ThreadPoolExecutor() as pool:
    writer = pool.submit(write, stopped)
    run(FIRST, 0, 10)
    stopped.set()
    writer.result()

# The first run cannot have seen these changes.
change(1001)
mc(source, "admin user add s app another-secret")
began = time.monotonic()
run(REST, 0)
run(COMPARE, 0)
pause = time.monotonic() - began

versions = sum(compare(source, here(), *it) for it in BUCKETS.items())
for bucket in BUCKETS:
    assert times(source, bucket) == times(here(), bucket), bucket
for server in servers:
    server.kill()
app = with_key(here(), "app", "another-secret").s3
assert app.get_object(Bucket="plain", Key="long")["Body"].read() == Path("long").read_bytes()
assert status(app.put_object, Bucket="plain", Key="new") == 403
print(f"{versions} versions have moved with their times; the writers paused for {pause:.1f} s")
