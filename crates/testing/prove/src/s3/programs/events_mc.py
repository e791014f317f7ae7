"""`mc watch` gets the stream of events, and `mc event` configures a webhook."""
import itertools
import json
import os
import pathlib
import subprocess

from receiver import Receiver, kvfs
from stores import here, until

store, receiver, count = here(), Receiver(), itertools.count()
os.environ["MC_UPDATE"] = "off"
subprocess.run(["mc", "alias", "set", "kvfs", store.url, store.key, store.secret], check=True, capture_output=True)
kvfs("mb", "photos")
kvfs("target", "add", "hook", receiver.url)
subprocess.run(["mc", "event", "add", "kvfs/photos", "arn:minio:sqs::hook:webhook", "--event", "put,delete"], check=True, capture_output=True)
assert "hook" in subprocess.check_output(["mc", "event", "list", "kvfs/photos"], text=True)


def watched():
    lines = pathlib.Path("watched").read_text().splitlines(keepends=True)
    return [(it["type"], it["path"].rsplit("/")[-1]) for it in (json.loads(line)["events"] for line in lines if line.endswith("\n"))]


with open("watched", "w") as out, subprocess.Popen(["mc", "watch", "--json", "kvfs/photos"], stdout=out) as watch:
    try:
        # It only gets the changes after its start.
        until(lambda: store.s3.put_object(Bucket="photos", Key=f"ping{next(count)}") and watched())
        store.s3.put_object(Bucket="photos", Key="ü 1.jpg", Body=b"x")
        store.s3.delete_object(Bucket="photos", Key="ü 1.jpg")
        until(lambda: watched()[-2:] == [("s3:ObjectCreated:Put", "ü 1.jpg"), ("s3:ObjectRemoved:Delete", "ü 1.jpg")])
    finally:
        watch.kill()
until(lambda: ("s3:ObjectRemoved:Delete", "%C3%BC+1.jpg") in receiver.events())
print(f"mc watch: {len(watched())} events; the webhook: {len(receiver.events())}")
