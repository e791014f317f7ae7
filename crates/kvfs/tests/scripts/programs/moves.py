"""Follows the moves of a store, and uses their buckets as an application would."""

import hashlib
import random
import threading
from concurrent.futures import ThreadPoolExecutor

from stores import Store, until

# The status says this once the source may be switched off.
MAY_END = "the source had nothing that this store lacks"


def total(status, amount, unit="count"):
    """Adds up an amount, such as `remote` or `freed`, of all moves."""
    return sum(move[amount][unit] for move in status["moves"])


def until_fetched(read_status):
    """Waits until no bytes are only at the source, for as long as the move advances."""

    def progress():
        status = read_status()
        return total(status, "remote"), total(status, "freed")

    while (seen := progress())[0]:
        until(lambda seen=seen: progress() != seen)


def content(version):
    """Returns the bytes of a version, which is a seed and a length."""
    return random.Random(version[0]).randbytes(version[1])


class Application:
    """Writes, reads, lists, copies and deletes, and checks each response against a model. It repeats no request."""

    def __init__(self, versioned):
        # The versions of each key of each bucket, the newest first. `None` is a delete marker.
        self.model = {bucket: {} for bucket in versioned}
        self.versioned = versioned
        self.dice = random.Random(0)
        self.requests = 0
        self.stopping = threading.Event()
        self.running = None

    def use(self, store):
        self.s3 = Store(store.url, store.key, store.secret, retries={"total_max_attempts": 1}).s3

    def record(self, bucket, key, version):
        older = self.model[bucket].pop(key, [])
        if self.versioned[bucket]:
            self.model[bucket][key] = [version, *older]
        elif version:
            self.model[bucket][key] = [version]

    def current(self, bucket):
        return {key: versions[0] for key, versions in self.model[bucket].items() if versions[0]}

    def put(self, bucket, key, size, **more):
        version = self.dice.getrandbits(64), size
        self.s3.put_object(Bucket=bucket, Key=key, Body=content(version), **more)
        self.record(bucket, key, version)

    def upload(self, bucket, key, size):
        """Writes an object in two parts."""
        version = self.dice.getrandbits(64), size
        body, name = content(version), dict(Bucket=bucket, Key=key)
        name["UploadId"] = self.s3.create_multipart_upload(**name)["UploadId"]
        parts = [
            {"PartNumber": nth, "ETag": self.s3.upload_part(**name, PartNumber=nth, Body=part)["ETag"]}
            for nth, part in enumerate([body[: 5 << 20], body[5 << 20 :]], 1)
        ]
        self.s3.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})
        self.record(bucket, key, version)

    def delete(self, bucket, key):
        if key in self.current(bucket):
            self.s3.delete_object(Bucket=bucket, Key=key)
            self.record(bucket, key, None)

    def copy(self, bucket, source, key):
        if source != key:
            self.s3.copy_object(Bucket=bucket, Key=key, CopySource=dict(Bucket=bucket, Key=source))
            self.record(bucket, key, self.model[bucket][source][0])

    def read(self, bucket, key, first=0):
        wanted = {"Range": f"bytes={first}-"} if first else {}
        found = self.s3.get_object(Bucket=bucket, Key=key, **wanted)["Body"].read()
        assert found == content(self.model[bucket][key][0])[first:], f"{bucket}/{key} from {first}"

    def list(self, bucket):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
        found = {entry["Key"]: entry["Size"] for page in pages for entry in page.get("Contents", [])}
        expected = {key: version[1] for key, version in self.current(bucket).items()}
        assert found == expected, f"{bucket}: {sorted(found.items() ^ expected.items())}"

    def step(self, bucket):
        """Sends one request. Only keys below `work/` change, so that the buckets keep their sizes."""
        current, choice = self.current(bucket), self.dice.random()
        key, changing = self.dice.choice(sorted(current)), f"work/{self.dice.randrange(30)}"
        if choice < 0.2:
            self.put(bucket, changing, self.dice.randrange(1, 2000))
        elif choice < 0.3:
            self.delete(bucket, changing)
        elif choice < 0.4:
            is_large = current[key][1] > 100_000
            if not (is_large and self.versioned[bucket]):
                self.copy(bucket, key, "work/large" if is_large else changing)
        elif choice < 0.5:
            self.list(bucket)
        else:
            self.read(bucket, key, self.dice.choice([0, self.dice.randrange(current[key][1])]))

    def start(self, *buckets):
        def work():
            # The pause leaves most of two cores to six servers.
            while not self.stopping.wait(0.1):
                self.step(self.dice.choice(buckets))
                self.requests += 1

        self.stopping.clear()
        self.running = ThreadPoolExecutor(1).submit(work)

    def check(self):
        """Fails if a request has failed, or has had a wrong result."""
        if self.running.done():
            # `until` takes the errors of a client for a reason to try again.
            raise AssertionError("the application has failed") from self.running.exception()

    def until_sent(self, requests):
        goal = self.requests + requests
        until(lambda: self.check() or self.requests >= goal)

    def stop(self):
        self.stopping.set()
        self.running.result()

    def verify(self, store):
        """Fails unless each version in the store has the hash of the model. Returns their number."""
        for bucket, keys in self.model.items():
            found = store.contents(bucket, self.versioned[bucket])
            for key in {*keys, *found}:
                hashes = [None if it == "delete marker" else it["Hash"] for it in found[key]]
                expected = [it and hashlib.sha256(content(it)).hexdigest() for it in keys.get(key, [])]
                assert hashes == expected, f"{bucket}/{key}: {hashes}, not {expected}"
        return sum(len(versions) for keys in self.model.values() for versions in keys.values())
