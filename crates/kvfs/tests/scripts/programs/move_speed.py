"""Measures a move from MinIO: the `pause OBJECTS` of the applications, or the `fetch OBJECTS` of the bytes.

The times count only with the further argument `goals`, because they hold only on a quiet machine.
"""

import io
import os
import re
import sys
import tarfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import stores
from machines import ROOT, Machine
from minio_tools import mc, with_key
from moves import total, until_fetched

OBJECTS, HAS_GOALS = int(sys.argv[2]), "goals" in sys.argv


def key_of(nth):
    return f"{nth // 1000}/{nth}"


def fill(bucket, numbers, size):
    """Writes small objects. MinIO unpacks an archive much faster than Python can send requests."""

    def send(batch):
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            for nth in batch:
                entry = tarfile.TarInfo(key_of(nth))
                entry.size, entry.mtime = size, int(time.time())
                tar.addfile(entry, io.BytesIO(os.urandom(size)))
        unpack = {"Snowball-Auto-Extract": "true"}
        source.s3.put_object(Bucket=bucket, Key="all.tar", Body=archive.getvalue(), Metadata=unpack)

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(send, [numbers[first : first + 1000] for first in range(0, len(numbers), 1000)]))


def imported(store, machine, *arguments):
    return store.imported(
        *arguments, variables=store.variables() | {"KVFS_CLIENT": f"{machine.name}/kvfs-data/client.toml"}
    )


def listed(store, bucket):
    pages = store.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return [(entry["Key"], entry["ETag"]) for page in pages for entry in page.get("Contents", [])]


def pause():
    """Times the last run and the comparison, while the servers fetch."""
    source.s3.create_bucket(Bucket="docs")
    fill("docs", range(OBJECTS), 4096)
    machine = Machine("new", 3, **ROOT).start().ready()
    first = imported(source, machine, "--keep-times", "--lazy", "s3://")["docs"]
    assert first["remote"] == OBJECTS, first

    # Of each 300 objects, one is deleted, one is replaced, and one is new.
    changed = range(0, OBJECTS - 1, 300)
    for nth in changed:
        source.s3.delete_object(Bucket="docs", Key=key_of(nth))
    fill("docs", [number for nth in changed for number in (nth + 1, OBJECTS + nth)], 4096)

    begun = time.monotonic()
    last = imported(source, machine, "--keep-times", "--lazy", "--delete", "--overwrite", "s3://")["docs"]
    imported(source, machine, "--lazy", "--compare", "s3://")
    seconds = time.monotonic() - begun
    assert last["copied"] == 2 * len(changed), last
    ours = listed(machine.store(), "docs")
    assert len(ours) == OBJECTS and ours == listed(source, "docs")
    print(
        f"{OBJECTS} objects, 1 % changed: a pause of {seconds:.1f} s, or {seconds * 1e6 / OBJECTS / 60:.1f} min for "
        f"each million versions; --lazy has estimated {first['pause_ms'] / 1000:.1f} s"
    )
    assert seconds < 120 or not HAS_GOALS


def new_server(name):
    # The cache of the metadata would grow with the bucket, whatever the fetch does.
    return Machine(name, 3, **ROOT, KVFS_TABLE_CACHE_BYTES=str(8 << 20)).start().ready()


def finish(machine, bucket):
    """Checks the copy, and removes the server. Returns its peak memory before that check, in MiB."""
    peak = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{machine.process.pid}/status").read_text())
    assert listed(machine.store(), bucket) == listed(source, bucket)
    machine.destroy()
    return int(peak[1]) >> 10


def time_import(bucket):
    """Returns the seconds of an ordinary import, and the server's memory."""
    machine = new_server(f"import-{bucket}")
    begun = time.monotonic()
    imported(source, machine, f"s3://{bucket}")
    return time.monotonic() - begun, finish(machine, bucket)


def time_fetch(bucket, count):
    """Returns the seconds of a fetch, and the server's memory."""
    # The fetch must not overlap the lazy import. So the servers get a key that is disabled meanwhile.
    machine = new_server(f"fetch-{bucket}")
    imported(with_key(source, "reader"), machine, "--lazy", f"s3://{bucket}/seed")
    until_fetched(lambda: machine.kvfs("status"))
    mc(source, "admin user disable s reader")
    imported(source, machine, "--lazy", f"s3://{bucket}")
    machine.until("nothing is fetched", lambda it: total(it, "remote") == count, "status")
    machine.stop()
    mc(source, "admin user enable s reader")

    remaining = total(machine.start().ready().kvfs("status"), "remote")
    begun = time.monotonic()
    until_fetched(lambda: machine.kvfs("status"))
    seconds = (time.monotonic() - begun) * count / max(remaining, 1)
    assert remaining > count / 2 or not HAS_GOALS, "the fetch was over before the measurement"
    return seconds, finish(machine, bucket)


def fetch():
    mc(source, "admin user add s reader secret-of-reader")
    mc(source, "admin policy attach s readwrite --user reader")
    ratios, memory = {}, {}
    for bucket, count, size in [
        ("few", OBJECTS // 10, 4096),
        ("many", OBJECTS, 4096),
        ("large", max(OBJECTS // 500, 2), 32 << 20),
    ]:
        source.s3.create_bucket(Bucket=bucket)
        source.s3.put_object(Bucket=bucket, Key="seed", Body=b"begins the move")
        if bucket == "large":
            for nth in range(count):
                source.s3.upload_fileobj(io.BytesIO(os.urandom(size)), bucket, key_of(nth))
        else:
            fill(bucket, range(count), size)
        (import_seconds, import_mib), (fetch_seconds, fetch_mib) = time_import(bucket), time_fetch(bucket, count)
        print(
            f"{count} x {size} bytes: the import takes {import_seconds:.1f} s and {import_mib} MiB of the server, "
            f"and the fetch {fetch_seconds:.1f} s and {fetch_mib} MiB",
            flush=True,
        )
        ratios[bucket], memory[bucket] = fetch_seconds / import_seconds, (import_mib, fetch_mib)

    # Any writer fills the index of the disks and the buffer of the metadata, so the import is the baseline.
    import_growth, fetch_growth = (many - few for few, many in zip(memory["few"], memory["many"], strict=True))
    assert fetch_growth <= max(import_growth, 0) + 32, f"the memory of the fetch grows with the bucket: {memory}"
    assert max(ratios["many"], ratios["large"]) <= 1 or not HAS_GOALS, f"the fetch is slower: {ratios}"


with stores.minio() as source:
    {"pause": pause, "fetch": fetch}[sys.argv[1]]()
