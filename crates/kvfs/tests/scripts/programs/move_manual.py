"""The commands of the manual move the buckets of another kvfs, free that store, and end the move."""

import os
import re
import subprocess
from pathlib import Path

import stores
from machines import ROOT, Machine
from moves import MAY_END, Application, total, until_fetched
from stores import KVFS, until

page = Path(os.environ["MANUAL"], "operations/start/move-a-cluster-or-a-full-server.md").read_text()
steps = page.split("\n## The steps\n")[1].split("\n## ")[0]
first, last, comparison, progress, freeing, end_check, ending = re.findall(r"^# kvfs (.*)", steps, re.M)

# Deletes at the source wait for a backup of the metadata, which otherwise takes ten seconds.
machine = Machine("new", 3, **ROOT, KVFS_NODE_BACKUPS="1s").start()
application = Application({"photos": False, "docs": True})


def run(line, code=0):
    done = subprocess.run(
        [KVFS, *line.replace("http://minio1:9000", source.url).split()],
        env=source.variables() | {"KVFS_CLIENT": "new/kvfs-data/client.toml"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == code, done
    return done.stdout + done.stderr


def work_with(store):
    application.use(store)
    for bucket in ["photos", "docs"] * 8:
        application.step(bucket)


with stores.kvfs() as source:
    for bucket in application.model:
        source.s3.create_bucket(Bucket=bucket)
    source.s3.put_bucket_versioning(Bucket="docs", VersioningConfiguration={"Status": "Enabled"})
    application.use(source)
    application.upload("photos", "film", (5 << 20) + 1)
    for bucket in application.model:
        for key in "kept", "kept", "deleted", "replaced":
            application.put(bucket, key, 1000)
    new = machine.ready().store()
    printed = run(first)
    assert "without the bytes" in printed and "space: " in printed and "pause: " in printed, printed

    for bucket in application.model:
        application.delete(bucket, "deleted")
        application.put(bucket, "replaced", 2000)
    work_with(source)
    assert "pause: " not in run(last)
    run(comparison)
    work_with(new)
    assert source.url in run(progress)

    before = source.contents("docs", True)
    assert "to delete at the source" in run(freeing, code=2)
    until_fetched(lambda: machine.kvfs("status"))
    assert source.contents("docs", True) == before and total(machine.kvfs("status"), "freed") == 0
    run(f"{freeing} --yes")
    until(lambda: not any(source.s3.list_object_versions(Bucket=bucket)["Order"] for bucket in application.model))
    until(lambda: MAY_END in run(end_check))
    assert "Nothing was changed" in run(last, code=2)
    assert "removed the target source" in run(ending)

assert machine.kvfs("target", "list")["targets"] == []
machine.until("the move has ended", lambda it: not it.get("moves") and it["data"]["state"] == "safe", "status")
print(application.verify(new), "versions have their hashes without the source")
