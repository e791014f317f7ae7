"""Under the name `minio`, a new store on eight drives survives four, and an existing store keeps its scheme."""

import json
import os
from pathlib import Path

from image import isolate
from machines import shell
from minio_tools import InPlace
from stores import until

isolate()
OBJECTS = {f"{size}-{nth}": os.urandom(size) for size in (100, 2 << 20) for nth in range(12)}
NOTE = "less-parity-than-minio"


def new_drives(name):
    root = Path(name).absolute()
    for nth in range(1, 9):
        shell(f"mkdir -p {root}/d{nth} && mount -t tmpfs -o size=1g,mode=755 none {root}/d{nth}")
    return root


def start(root, **options):
    server = InPlace(root, drives=["d{1...8}"], **options)
    server.directory /= "d1"
    return server


def report(server, *words):
    code, text = server.kvfs("--output", "json", *words)
    assert code == 0, text
    return json.JSONDecoder().raw_decode(text)[0]


def notes(server):
    return [finding for finding in report(server, "doctor")["findings"] if finding["code"] == NOTE]


def new_store():
    root = new_drives("new")
    with start(root) as server:
        s3 = server.ready().s3
        until(lambda: "usable with 4+4" in server.output())
        assert not notes(server)
        s3.create_bucket(Bucket="docs")
        for key, body in OBJECTS.items():
            s3.put_object(Bucket="docs", Key=key, Body=body)
        until(lambda: report(server, "status")["data"]["state"] == "safe")
        # A clean stop records the copies that were stored after their response.
        server.process.terminate()
        server.process.wait()

    shell(f"umount {root}/d[5-8]")
    with start(root) as server:
        s3 = server.ready().s3
        for key, body in OBJECTS.items():
            assert s3.get_object(Bucket="docs", Key=key)["Body"].read() == body, key


def existing_store():
    root = new_drives("existing")
    # This setting creates a store without MinIO's parity.
    with start(root, KVFS_REDUNDANCY="auto") as server:
        server.ready()
    with start(root, flags=["--json"]) as server:
        server.ready()
        until(lambda: "usable_bytes" in server.output())
        assert report(server, "cluster", "redundancy")["ec"] == "4+2"
        [note] = notes(server)
        assert not note["is_warning"] and "2 instead of 4" in note["text"], note
        assert report(server, *note["fix"]["command"].split()[1:])["ec"] == "4+4"
        assert not notes(server)


new_store()
existing_store()
