"""Pairs two stores with six commands, and follows the commands' own advice about a bucket that is not paired."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from stores import KVFS, Store, compare, free_address, start_server, until


def server(name: str) -> Store:
    address, secret = free_address(), f"the-secret-of-{name}"
    command = [KVFS, "server", "--address", address, "--cluster-addr", free_address(), "--data-dir", name]
    start_server(command, f"{name}.log", env=os.environ | {"KVFS_ROOT_USER": name, "KVFS_ROOT_PASSWORD": secret})
    return Store(f"http://{address}", name, secret)


def kvfs(site: Store, line: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    """Runs a command at a site, and checks its exit code."""
    done = subprocess.run(
        [KVFS, *line.split()], env=site.variables() | site.as_own(), capture_output=True, text=True, check=False
    )
    assert done.returncode == code, f"{line}: exit code {done.returncode}, not {code}\n{done.stdout}{done.stderr}"
    return done


def overview(site: Store, options: str = "") -> dict[str, Any]:
    found: dict[str, Any] = json.loads(kvfs(site, f"bucket replicate --output json {options}").stdout)
    return found


def create(site: Store, bucket: str) -> None:
    site.s3.create_bucket(Bucket=bucket)
    site.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    site.s3.put_object(Bucket=bucket, Key=f"in/{site.key}", Body=b"content")


def join(site: Store, other: Store, options: str = "") -> None:
    Path("key").write_text(kvfs(other, f"user add from-{site.key} --replicate-site").stdout)
    kvfs(site, f"target add {other.key} s3+{other.url} --key-file key")
    kvfs(site, f"bucket replicate --all --to {other.key} --wait 2m {options}")


a, b = server("site-a"), server("site-b")
a.wait()
b.wait()
create(a, "photos")
create(a, "private")
create(b, "invoices")
a.s3.create_bucket(Bucket="plain")
join(a, b, "--except private")
join(b, a)
b.s3.put_object(Bucket="photos", Key="back", Body=b"from the copy")
overview(b, "--wait 2m")
found = overview(a, "--resync --wait 2m")
assert [compare(a, b, bucket, True) for bucket in ("photos", "invoices")] == [2, 1]
assert found["site_rules"] == [{"target": "site-b", "deletes_versions": False}], found
assert found["unprotected"] == [
    {"bucket": "plain", "reason": "no-versioning"},
    {"bucket": "private", "reason": "no-rule"},
], found
assert "photos/* to site-b, bucket photos" in kvfs(a, "bucket replicate photos").stdout

# The rule for all buckets warns if the key of the other site may not delete versions.
for_all = "bucket replicate --all --to site-b --except private"
assert "may not delete versions" in kvfs(a, f"{for_all} --delete-versions").stdout

# A resync changes no rule. Without it, the command names the buckets whose option it changes.
kvfs(a, "bucket replicate photos --to site-b")
for command in (for_all, "bucket replicate --all --to site-b", "bucket replicate photos --to site-b"):
    kvfs(a, f"{command} --resync")
    assert not overview(a, "photos")["rules"][0]["deletes_versions"], command
assert "--delete-versions is now on for photos\n" in kvfs(a, f"{for_all} --delete-versions --wait 2m").stderr
assert "may not delete versions" not in kvfs(a, f"{for_all} --wait 2m").stdout

# A wait asks the target, although the idle rules have no reason to doubt their progress.
kvfs(b, "user disable from-site-a")
for scope in ("photos", ""):
    assert "up to date" not in kvfs(a, f"bucket replicate {scope} --wait 0s", code=1).stdout
kvfs(b, "user enable from-site-a")
overview(a, "--wait 2m")

# A bucket of the same name gets nothing until the operator of its site runs the printed command.
create(b, "private")
assert "not paired" in until(
    lambda: json.loads(kvfs(b, "bucket replicate private --output json").stdout)["rules"][0]["problem"]
)
advice = kvfs(b, "bucket replicate --wait 0s", code=1).stdout.split("`")[1]
assert "pair the bucket private" in kvfs(a, advice.removeprefix("kvfs ")).stdout
overview(b, "--wait 2m")
a.s3.head_object(Bucket="private", Key="in/site-b")

# The commands show the refusals and the warnings of the server.
assert "you probably mean" in kvfs(a, "bucket replicate invoices --to site-b --prefix in/*").stdout
assert "is in use by the rules" in kvfs(b, f"target add site-a s3+{a.url}/photos --key-file key", code=4).stderr
kvfs(b, "bucket replicate --all --to site-a --off")
assert overview(b)["buckets"] == []
kvfs(b, f"target add site-a s3+{a.url}/photos --key-file key")
kvfs(b, "bucket replicate photos --to site-a")
assert "would merge" in kvfs(b, "bucket replicate invoices --to site-a", code=1).stderr
assert "to site-a, bucket photos" in kvfs(b, "bucket replicate invoices --to site-a/photos").stdout
assert "buckets-merged" not in kvfs(b, "status --output json").stdout

# Another spelling of the host hides a merge from the check. The status warns once the URLs are equal.
kvfs(b, f"target add twin s3+{a.url.replace('127.0.0.1', 'localhost')}/photos --key-file key")
kvfs(b, "bucket replicate private --to twin")
kvfs(b, f"target add twin s3+{a.url}/photos --key-file key")
assert "buckets-merged" in kvfs(b, "status --output json").stdout
