"""A command refuses if it is unclear which store or which objects are meant, and runs if both are named plainly."""

import contextlib
import http.server
import os
import shlex
import subprocess
import threading
import tomllib
from pathlib import Path

import stores
from command_checks import BELOW_SERVER, PLAIN, STORE, check, keys, put, run, run_checks, write
from machines import ROOT, Machine
from stores import KVFS, free_address

SERVER = BELOW_SERVER.parent
CLIENT = SERVER / "kvfs-data/client.toml"


def server_token(directory):
    return tomllib.loads(Path(directory, "kvfs-data/client.toml").read_text())["admin_token"]


@contextlib.contextmanager
def stranger():
    """Runs a server that refuses everything. Yields its address, and the text of the requests that it has got."""
    seen = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            seen.append(f"{self.path}\n{self.headers}")
            self.send_response(401)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}", seen
        server.shutdown()


@check
def variable_names_another_store(b):
    put(b, "a", "c/1", "d/1", "e/1")
    other = dict(AWS_ENDPOINT_URL=f"http://{free_address()}", AWS_ACCESS_KEY_ID="test", AWS_SECRET_ACCESS_KEY="other")
    run("user add leaving")
    Path("store.toml").write_text(f"[buckets.{b}-new]\n")
    for line in [f"rm -r {b}/c", f"rm -r {b}/c --yes", f"rm {b}/a", "user remove leaving", "apply store.toml"]:
        for reply in None, "y":
            run(line, "AWS_ENDPOINT_URL names", "--store default", code=2, reply=reply, **other)
    run(f"rm {b}/a", "--client kvfs-data/client.toml", code=2, cwd=SERVER, AWS_ENDPOINT_URL_S3="https://s3.test")
    run(f"rm -r {b}/c --dry-run", "is refused", **other)
    write("over/a")
    for line in f"cp over/a s3://{b}/a", f"sync over s3://{b}":
        run(line, "AWS_ENDPOINT_URL names", code=2, **other)
    assert keys(b) == ["a", "c/1", "d/1", "e/1"]

    run(f"cp over/a s3://{b}/a", AWS_ENDPOINT_URL_S3=STORE.url, **other)
    run(f"rm -r {b}/c --store default", **other)
    run(f"rm -r {b}/d", **other, **STORE.as_own())
    run(f"rm -r {b}/e --client {CLIENT}", **other)
    run(f"rm {b}/a")
    assert keys(b) == []


@check
def server_above_the_directory(b):
    put(b, "a", "b")
    run(f"rm {b}/b", cwd=BELOW_SERVER)
    write("kvfs-data/client.toml", "below/file")
    Path("kvfs-data/client.toml").write_text(
        CLIENT.read_text().replace(STORE.url.removeprefix("http://"), free_address())
    )
    run(f"rb {b} --force", "the server above this directory", code=2, cwd="below")
    assert keys(b) == ["a"]
    run(f"rb {b} --force --store default", cwd="below")


@check
def token_stays_with_its_server(_):
    token = server_token(SERVER)
    own = STORE.url.removeprefix("http://")
    with stranger() as (address, seen):
        for line, variables in [
            (f"--endpoint http://{address} status", {}),
            ("status", {"KVFS_ENDPOINT": address}),
            (f"--coord {address} status", {}),
            (f"--coord {address},{own} --endpoint {own} status", {}),
        ]:
            seen.clear()
            subprocess.run(
                [KVFS, *shlex.split(line)], env=PLAIN | variables, cwd=SERVER, capture_output=True, check=False
            )
            assert seen and token not in str(seen), line
        run(f"--endpoint {address} status", "add --client kvfs-data/client.toml", code=4, cwd=SERVER)
        run(f"--endpoint {address} --client {CLIENT} status", code=4, cwd=SERVER)
        assert token in str(seen)

    for option in f"--endpoint {own}", f"--endpoint http://localhost:{own.split(':')[1]}/", f"--coord {own}":
        run(f"{option} disk list", cwd=SERVER, HOME="/nonexistent")


@check
def other_addresses_of_the_server(_):
    run("certs dev certs")
    with stranger() as (public, seen):
        server = Machine("a", KVFS_TLS_DIR=os.path.abspath("certs"), KVFS_PUBLIC_URL=f"http://{public}", **ROOT).start()
        try:
            trust = dict(KVFS_TLS_CA=os.path.abspath("certs/ca.pem"))
            run(f"ready --wait 2m --endpoint https://{server.place.s3}", **trust)
            run(f"disk list --endpoint https://{server.place.s3}", cwd="a", **trust)
            run(f"disk list --endpoint http://{public}", code=4, cwd="a")
            assert server_token("a") in str(seen)
            # An application's settings name the public URL, which is no other store.
            run("user add app", cwd="a")
            run("user remove app", cwd="a", AWS_ENDPOINT_URL=f"http://{public}", AWS_SECRET_ACCESS_KEY="of the app")
        finally:
            server.kill()


@check
def braces_in_a_filter(b):
    put(b, "cat.jpg", "log.1")
    write("site/index.html")
    for pattern in "*.{jpg,pdf}", "log.{1..9}":
        run(f"sync site s3://{b} --delete --exclude {pattern}", "braces are ordinary", code=2)
        run(f"mv -r s3://{b} moved --exclude {pattern}", "braces are ordinary", code=2)
    assert keys(b) == ["cat.jpg", "log.1"]
    run(f"sync site s3://{b} --delete --exclude *.jpg --exclude *.pdf --exclude {{tmp}}", "1 deleted")


@check
def filter_misses_the_top_level(b):
    put(b, "uploads/a.pdf", "x/uploads/b.pdf")
    write("site/index.pdf")
    sync = f"sync site s3://{b} --delete"
    for flags in "--exclude */uploads/*", "--exclude * --include *.pdf --exclude **/uploads/*":
        run(f"{sync} {flags}", "--exclude 'uploads/*'", "--include 'uploads/*'", code=2)
        run(f"mv -r s3://{b} moved {flags}", "top level", code=2)
    run(f"{sync} --exclude */uploads/* --exclude uploads/*")
    assert keys(b) == ["index.pdf", "uploads/a.pdf", "x/uploads/b.pdf"]
    run(f"{sync} --exclude */uploads/* --include uploads/*", "1 deleted")
    put(b, "y/c.pdf")
    run(f"mv -r s3://{b} deep --exclude */*/* --exclude index.pdf", "moved 1")
    run(f"mv -r s3://{b} moved --exclude */*", "moved 1")
    assert keys(b) == ["x/uploads/b.pdf"]


@check
def other_ambiguities_about_files(b):
    put(b, "a.bak", "old.bak/1", "c.txt")
    write("site/index.html", "tmp/x/1", "tmp/y/1")
    run(f"sync site s3://{b} --delete --exclude *.bak", "--include 'old.bak/*'", code=2)
    run(f"mv -r s3://{b} moved --exclude *.tmp --include *.log", "earlier --exclude", code=2)
    for command in "mv -r", "cp -r", "sync --delete":
        run(f"{command} s3://{b} --exclude tmp/x tmp/y", "quotes", code=2)
    assert keys(b) == ["a.bak", "c.txt", "old.bak/1"] and os.listdir("tmp/y") == ["1"]
    run(f"sync site s3://{b} --delete --exclude *.bak --include old.bak/*", "2 deleted")


@check
def restore_of_a_name(b):
    run(f"bucket history {b} --keep 1d")
    run(f"snapshot create {b} empty")
    put(b, "2026/1", "2026-drafts/1", "app", "app/1", "app.db")
    for name in "2026", "app", "20":
        run(f"restore --snapshot empty --delete-new {b}/{name}")
    assert keys(b) == ["2026-drafts/1", "app.db"]


@check
def restore_of_a_name_from_versions(b):
    run(f"bucket versions {b} on")
    put(b, "2026/1", "2026-drafts/1", "2026.txt")
    run(f"restore {b}/2026 --to '1h ago' --delete-new")
    assert keys(b) == ["2026-drafts/1", "2026.txt"]


@check
def months_as_minutes(b):
    def apply(keep, *parts, code=0):
        Path("store.toml").write_text(f'[buckets.{b}]\nhistory = "{keep}"\n[buckets.a-first]\n')
        run("apply store.toml", *parts, code=code)

    run(f"bucket history {b} --keep 30d")
    for keep in "6m", "1y6m":
        run(f"bucket history {b} --keep {keep}", "180d", code=2)
        apply(keep, "180d", code=2)
    run(f"bucket history {b}", "for 30 days")
    assert "a-first" not in run("ls")

    run(f"bucket history {b} --keep 1h30m")
    run(f"bucket history {b} --keep 360s")
    run(f"bucket history {b} --keep 6m")
    apply("6m")


@check
def import_deletes_most_of_a_bucket(b):
    with stores.kvfs() as source:
        login = dict(AWS_ACCESS_KEY_ID=source.key, AWS_SECRET_ACCESS_KEY=source.secret, AWS_ENDPOINT_URL=source.url)

        def imported(line, *parts, **options):
            return run(f"import --from {source.url} {line}", *parts, **options, **login)

        names = ["2020/a", "2020/b", "2021/a", "2021/b"]
        for bucket in b, "moved-versions":
            source.s3.create_bucket(Bucket=bucket)
            if bucket != b:
                source.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
            versions = [source.s3.put_object(Bucket=bucket, Key=name, Body="x").get("VersionId") for name in names]
            imported(f"s3://{bucket}")
            for name, version in zip(names[:3], versions, strict=False):
                source.s3.delete_object(Bucket=bucket, Key=name, **({"VersionId": version} if version else {}))

            imported(f"--delete --overwrite s3://{bucket}", f"3 of 4 versions in {bucket}", "--yes", code=2)
            imported(f"--delete s3://{bucket}/2020/ s3://{bucket}/2021/", "3 of 4", code=2)
            imported(f"--delete s3://{bucket}", "[y/N]", reply="n", code=1)
            imported(f"--compare s3://{bucket}", "its only copy", code=10)
            assert keys(bucket) == names

        imported("--delete s3://moved-versions", "[y/N]", reply="y")
        # The whole prefix is only half of the bucket.
        imported(f"--delete s3://{b}/2020/")
        source.s3.delete_object(Bucket=b, Key="2021/b")
        imported(f"--delete --yes s3://{b}")
        assert (keys("moved-versions"), keys(b)) == (["2021/b"], [])


@check
def months_in_the_default_history(_):
    server = Machine("a", **ROOT)
    try:
        server.settings["KVFS_DEFAULT_HISTORY"] = "6m"
        assert "180d" in server.refusal()
        for nth, keep in enumerate(["360s", "6m", "3m"]):
            server.settings["KVFS_DEFAULT_HISTORY"] = keep
            server.start().ready().kvfs("mb", f"new{nth}")
            assert server.kvfs("bucket", "history", f"new{nth}")["keep_seconds"] == 360
            assert ("keeps its earlier KVFS_DEFAULT_HISTORY" in server.log()) == (keep == "3m")
            server.stop()
    finally:
        server.kill()


run_checks()
