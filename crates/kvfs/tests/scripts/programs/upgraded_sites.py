"""Replication continues across an upgrade. The first argument names the scenario.

mixed                   A site of the last release replicates with a site of this version, and is then upgraded.
golden namespaces       This version delivers the changes that are pending in the golden sites, and completes
                        the rollback of a whole site.
write namespaces PATH   Writes such sites with the binary in `KVFS`.

A golden site has stored the address of its target. In network namespaces, that address is the same in every run.
"""

import json
import os
import shutil
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

import machines
from machines import ROOT, Machine
from stores import KVFS, compare, refusal, until

GOLDEN = Path(__file__).parents[2] / "formats/sites"
# The archive of the only release that replicates buckets, but not whole sites.
WITHOUT_WHOLE_SITES = "9ab94f0d.tar.gz"
# The directory with the backup of site C.
BACKUP = "backup-of-c"
BUCKET = "docs"
MIN_PART_BYTES = 5 << 20
TAGS = [{"Key": "state", "Value": "final"}]


class Site:
    """A store with one server."""

    def __init__(self, name: str, binary: str = KVFS, buckets: str = BUCKET) -> None:
        self.name, self.secret = name, name.encode().hex().ljust(64, "0")
        self.machine = Machine(name, KVFS_CLUSTER_SECRET=self.secret, KVFS_BUCKETS=buckets, **ROOT)
        self.machine.binary = binary
        self.store = self.machine.store()
        self.s3 = self.store.s3

    def start(self) -> "Site":
        self.machine.start().ready()
        return self

    def replicate(self, *options: str) -> dict:
        """Runs `kvfs bucket replicate`, and returns the site's only rule."""
        (rule,) = self.machine.kvfs("bucket", "replicate", BUCKET, *options)["rules"]
        return rule

    def roll_back(self) -> dict:
        command = "cluster", "recover", "--from", f"../{BACKUP}", "--rollback"
        return self.machine.kvfs(*command, KVFS_CLUSTER_SECRET=self.secret)

    def add_bucket(self, bucket: str) -> None:
        self.s3.create_bucket(Bucket=bucket)
        self.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    def buckets(self) -> list[str]:
        return [bucket["Name"] for bucket in self.s3.list_buckets()["Buckets"]]

    def put(self, key: str, body: bytes) -> str:
        return self.s3.put_object(Bucket=BUCKET, Key=key, Body=body, ContentType="a/b", Metadata={"site": self.name})[
            "VersionId"
        ]

    def put_parts(self, key: str, parts: list[bytes]) -> None:
        upload = {
            "Bucket": BUCKET,
            "Key": key,
            "UploadId": self.s3.create_multipart_upload(Bucket=BUCKET, Key=key)["UploadId"],
        }
        stored = [
            {"PartNumber": nth, "ETag": self.s3.upload_part(**upload, PartNumber=nth, Body=part)["ETag"]}
            for nth, part in enumerate(parts, 1)
        ]
        self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": stored})

    def read(self, key: str) -> bytes:
        return self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()

    def lacks(self, key: str) -> bool:
        return refusal(self.s3.get_object, Bucket=BUCKET, Key=key) == "NoSuchKey"

    def ids(self, prefix: str = "") -> list[tuple[str, str]]:
        """Returns the key and the id of each version, and then of each delete marker. The newest of a key comes first."""
        listed = self.s3.list_object_versions(Bucket=BUCKET, Prefix=prefix)
        return [
            (entry["Key"], entry["VersionId"])
            for kind in ("Versions", "DeleteMarkers")
            for entry in listed.get(kind, [])
        ]

    def remove(self, key: str, nth: int) -> None:
        """Permanently deletes the entry at this place of `ids`."""
        self.s3.delete_object(Bucket=BUCKET, Key=key, VersionId=self.ids(key)[nth][1])


def pair(first: Site, second: Site, *options: str) -> None:
    """Adds a rule in each direction."""
    for site in first, second:
        site.s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    for source, target in (first, second), (second, first):
        user = target.machine.kvfs("user", "add", f"from-{source.name}", "--replicate", BUCKET, *options)
        Path("key").write_text(f"{user['id']}:{user['secret']}")
        source.machine.kvfs("target", "add", target.name, f"s3+{target.store.url}/{BUCKET}", "--key-file", "../key")
        source.replicate("--to", target.name, "--wait", "2m", *options)


def settle(first: Site, second: Site) -> None:
    """Waits for both rules, and checks that the sites have the same versions under the same ids."""
    for site in first, second:
        assert site.replicate("--wait", "2m")["failures"] == []
    assert first.ids() == second.ids(), (first.ids(), second.ids())
    compare(first.store, second.store, BUCKET, has_versions=True)


def prepare(site: Site, folder: str) -> None:
    """Writes the objects that `change` needs."""
    for key in "replaced", "deleted", "undeleted", "tagged":
        site.put(f"{folder}/{key}", b"old")
    site.s3.delete_object(Bucket=BUCKET, Key=f"{folder}/undeleted")


def content(length: int) -> bytes:
    """Returns bytes that take little space in a golden site."""
    return (bytes(range(251)) * (length // 251 + 1))[:length]


def change(site: Site, folder: str) -> None:
    """Makes each kind of change that a rule sends by default."""
    site.put(f"{folder}/replaced", b"new")
    site.put(f"{folder}/large", content(9 << 20))
    site.put_parts(f"{folder}/parts", [content(MIN_PART_BYTES), b"end"])
    site.s3.delete_object(Bucket=BUCKET, Key=f"{folder}/deleted")
    site.remove(f"{folder}/undeleted", -1)
    site.s3.put_object_tagging(Bucket=BUCKET, Key=f"{folder}/tagged", Tagging={"TagSet": TAGS})


def check_changes(site: Site, folder: str) -> None:
    assert site.read(f"{folder}/replaced") == b"new"
    assert site.read(f"{folder}/large") == content(9 << 20)
    assert site.read(f"{folder}/parts") == content(MIN_PART_BYTES) + b"end"
    assert site.lacks(f"{folder}/deleted")
    assert site.read(f"{folder}/undeleted") == b"old"
    assert site.s3.get_object_tagging(Bucket=BUCKET, Key=f"{folder}/tagged")["TagSet"] == TAGS


def check_direction(source: Site, target: Site, folder: str) -> None:
    prepare(source, folder)
    settle(source, target)
    assert target.lacks(f"{folder}/undeleted")
    change(source, folder)
    settle(source, target)
    check_changes(target, folder)

    # A permanent delete does not travel, so only a resync returns these versions to the target.
    for key in "replaced", "large", "parts":
        target.remove(f"{folder}/{key}", 0)
    source.replicate("--to", target.name, "--resync", "--wait", "2m")
    settle(source, target)
    check_changes(target, folder)
    print(f"{folder}: the changes and a resync have arrived", flush=True)


def mixed() -> None:
    old, new = Site("old", os.environ["KVFS_LAST_RELEASE_BIN"]).start(), Site("new").start()
    pair(old, new)
    check_direction(old, new, "from-old")
    check_direction(new, old, "to-old")

    # The new site keeps taking writes while the old one is stopped for its upgrade.
    prepare(new, "meanwhile")
    settle(new, old)
    old.machine.stop()
    change(new, "meanwhile")
    old.machine.binary = KVFS
    settle(old.start(), new)
    check_changes(old, "meanwhile")

    check_direction(old, new, "from-upgraded")
    check_direction(new, old, "to-upgraded")


def write_pending_changes(*sites: Site) -> None:
    """Writes two sites, each of which has made changes while the other was down."""
    for site in sites:
        site.start()
    pair(*sites, "--delete-versions")
    for site in sites:
        prepare(site, site.name)
        site.put(f"{site.name}/purged", b"old")
    settle(*sites)
    for site in sites:
        site.machine.stop()
    for site in sites:
        change(site.start(), site.name)
        site.remove(f"{site.name}/purged", 0)
        site.machine.stop()


def check_pending_changes(first: Site, second: Site) -> None:
    assert first.start().replicate()["waiting"] > 0
    assert first.lacks("b/large")
    settle(first, second.start())
    for source, target in (first, second), (second, first):
        check_changes(target, source.name)
        # No comparison would send this delete, so it must have come from the stored feed.
        assert target.ids(f"{source.name}/purged") == []


def write_whole_sites(first: Site, second: Site) -> None:
    """Writes two sites that replicate all their buckets. The first was rolled back, and its operator has not chosen."""
    first.start().add_bucket(BUCKET)
    first.add_bucket("private")
    second.start()
    for source, target, options in (first, second, ["--except", "private"]), (second, first, []):
        user = target.machine.kvfs("user", "add", f"from-{source.name}", "--replicate-site")
        Path("key").write_text(f"{user['id']}:{user['secret']}")
        url = f"s3+{target.store.url}"
        source.machine.kvfs("target", "add", target.name, url, "--key-file", "../key", "--bandwidth", "10MiB")
        source.machine.kvfs("bucket", "replicate", "--all", "--to", target.name, "--wait", "2m", *options)
    for key, body in ("report", b"good"), ("tidied", b"old"), ("tidied", b"new"):
        first.put(key, body)
    settle(first, second)
    second.remove("tidied", 1)

    Path("backup.key").write_text(json.dumps(first.machine.kvfs("backup", "add", "other")))
    first.machine.kvfs("backup", "run", f"../{BACKUP}", "--from", first.store.url, "--key", "../backup.key", "--once")
    first.put("report", b"bad")
    first.put("ransom", b"pay")
    first.replicate("--wait", "2m")
    first.roll_back()
    first.machine.ready()
    for site in first, second:
        site.machine.stop()


def check_whole_sites(first: Site, second: Site) -> None:
    status = first.start().machine.kvfs("status")
    assert "`kvfs cluster resume`" in status["hold_deletes"], status
    assert "rules-paused" in [warning["code"] for warning in status["warnings"]], status

    # The store remembers its restore, so the same command does not roll it back again.
    first.put("after-the-rollback", b"new")
    assert first.roll_back()["outcome"] == "already-restored"
    assert first.read("after-the-rollback") == b"new"

    # The store accepts nothing from the other site until its operator has chosen.
    second.start().put("of-second", b"new")
    until(lambda: "was rolled back" in (second.replicate()["problem"] or ""))
    assert first.read("report") == b"good" and first.lacks("of-second")
    assert second.read("report") == b"bad"
    assert "--keep-rollback" in first.machine.kvfs("cluster", "resume", code=4)

    assert first.machine.kvfs("cluster", "resume", "--keep-rollback")["rollback"] == "keep"
    assert first.machine.kvfs("status")["hold_deletes"] is None
    for site in first, second:
        assert site.replicate("--wait", "2m")["failures"] == []
    for site in first, second:
        assert site.read("report") == b"good" and site.lacks("ransom")
        assert site.read("of-second") == site.read("after-the-rollback") == b"new"
    # The restore has caused a comparison, in which a tombstone has kept the removed version from returning.
    assert first.replicate()["differences"]["keys"] == [{"key": "tidied", "kind": "removed"}]
    assert (len(first.ids("tidied")), len(second.ids("tidied"))) == (2, 1)

    # The rules for all buckets still cover new buckets, and still leave one out.
    for site in first, second:
        site.add_bucket(f"later-at-{site.name}")
        site.machine.kvfs("bucket", "replicate", "--wait", "2m")
    assert second.buckets() == [BUCKET, "later-at-c", "later-at-d"]
    assert first.buckets() == [*second.buckets(), "private"]
    assert [target["bandwidth"] for target in first.machine.kvfs("target", "list")["targets"]] == [10 << 20]


def golden_sites() -> list[Site]:
    """Returns two sites that replicate one bucket, and two that replicate all. Their order decides their addresses."""
    return [Site("a"), Site("b"), Site("c", buckets=""), Site("d", buckets="")]


def write_golden() -> None:
    sites = golden_sites()
    write_pending_changes(*sites[:2])
    write_whole_sites(*sites[2:])
    with tarfile.open(sys.argv[3], "x:gz") as archive:
        for name in [*(site.name for site in sites), BACKUP]:
            # Servers and backups create their reserves of space again.
            archive.add(name, filter=lambda entry: None if entry.name.endswith(("/ballast", "/reserve")) else entry)


def golden() -> None:
    archives = sorted(GOLDEN.iterdir())
    assert archives
    sites = golden_sites()
    for archive in archives:
        shutil.unpack_archive(archive)
        check_pending_changes(*sites[:2])
        for site in sites[:2]:
            site.machine.destroy()
        print(f"{archive.name}: the pending changes have arrived", flush=True)

        if archive.name != WITHOUT_WHOLE_SITES:
            check_whole_sites(*sites[2:])
            for site in sites[2:]:
                site.machine.destroy()
            shutil.rmtree(BACKUP)
            print(f"{archive.name}: the other site has followed the rollback", flush=True)


machines.isolate()
SCENARIOS: dict[str, Callable[[], None]] = {"mixed": mixed, "golden": golden, "write": write_golden}
SCENARIOS[sys.argv[1]]()
