"""Commands destroy only what was meant, and say what is in force."""

import json
import os
from pathlib import Path

from command_checks import BELOW_SERVER, PLAIN, S3, STORE, check, keys, on_terminal, put, run, run_checks, write
from machines import ROOT, Machine
from stores import KVFS, free_address


def set_rules(bucket, **filters):
    rules = [
        {"ID": name, "Status": "Enabled", "Filter": it, "Expiration": {"Days": 30}} for name, it in filters.items()
    ]
    S3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})


@check
def misread_filters(b):
    put(b, "a.log", "b.txt")
    write("w/.git/HEAD", "w/app/node_modules/m")
    for flag, fix in [
        ("--exclude .git", "'.git/*'"),
        ("--exclude node_modules", "'*/node_modules/*'"),
        ("--include *.log", "earlier --exclude"),
    ]:
        run(f"sync s3://{b} w --delete --yes {flag}", fix, code=2)
        run(f"mv -r w s3://{b} {flag}", fix, code=2)
    for pattern, fix in [("*.git", "'*.git/*'"), ("**/.git", "'.git/*' and")]:
        run(f"sync s3://{b} w --delete --exclude {pattern}", fix, code=2)
    run(f"sync s3://{b} w --delete --exclude **/.git/* --dry-run", "is refused", "add --exclude '.git/*'")
    run(f"mv -r s3://{b} w --exclude *.tmp --include *.log --dry-run", "earlier --exclude")
    run(f"sync s3://{b} w --delete --exclude .git --dry-run", "is refused")
    run(f"sync s3://{b} w --delete --exclude .git/* --exclude */node_modules/*")
    assert Path("w/.git/HEAD").exists() and keys(b) == ["a.log", "b.txt"]
    # Where nothing is lost, the same patterns keep their effect.
    run(f"sync w s3://{b} --delete --exclude .git", "warning", "copied 2")


@check
def filtered_source_is_empty(b):
    put(b, "a")
    for name, pattern in [("one/.DS_Store", ".DS_Store"), ("two/lost+found/1", "lost+found/*")]:
        write(name)
        run(f"sync {name[:3]} s3://{b} --delete --exclude {pattern}", "is empty", code=1)
    assert keys(b) == ["a"]


@check
def expanded_patterns(b):
    put(b, "a/1", "b/1")
    write("tmp/x/1", "tmp/y/1", "a.log", "b.log")
    run(f"mv -r s3://{b}/a s3://{b}/b --exclude tmp/x tmp/y", "quotes", code=2)
    run(f"mv -r --exclude a.log b.log tmp s3://{b}", "quotes", code=2)
    write("tmp1/a", "tmp2/a", "skip.log")
    run(f"mv -r --exclude tmp1 tmp2 tmp s3://{b}", "quotes", code=2)
    assert "quotes" not in run(f"mv --dry-run --exclude skip.log a.log b.log s3://{b}")
    assert keys(b) == ["a/1", "b/1"]
    run(f"mv --exclude a.log a.log b.log s3://{b}", "moved 1")


@check
def unmatched_patterns(b):
    put(b, "a")
    write("site/uploads/1.jpg")
    run(f"sync site s3://{b} --dry-run --exclude *.{{jpg,png}}", "braces are ordinary characters")
    run(f"mv -r site s3://{b} --exclude *.JPG", "'*.JPG' matches nothing", "[y/N]", reply="n", code=1)
    run(f"sync s3://{b} site --delete --exclude site/uploads/*", "'site/uploads/*' matches nothing", "1 deleted")


@check
def deletes_name_the_store(b):
    put(b, "a", "c/1")
    run("user add leaving")
    run(f"rm -r {b}/c", f"{STORE.url} (from the profile default). Continue?", reply="n", code=1)
    for line in [f"rm {b}/a", f"rm -r {b}/c", "user remove leaving"]:
        run(line, STORE.url)


@check
def misspelled_variables(_):
    text = run(
        "ls",
        "without KVFS_SECRET_ACCESS_KEY",
        "KVFS_SECRET_KEY is no",
        KVFS_ACCESS_KEY_ID="ann",
        KVFS_SECRET_KEY="sesame",
    )
    assert "sesame" not in text
    run("ls", "nearest name is KVFS_STORE", KVFS_STOER="test")
    assert "warning" not in run("ls", KVFS_STORE="default", KVFS_ROOT_USER="root", KVFS_ADMIN_TOKEN="token")


@check
def undo_names_younger_objects(b):
    run(f"bucket versions {b} on")
    put(b, "d/new", "d/new", "d/z z")
    run(f"rm -r {b}/d")
    put(b, "d/stays")
    assert "d/stays" not in run(
        f"undo -r {b}/d --since '2h ago'", f"kvfs undo {b}/d/new", f"kvfs undo '{b}/d/z z'", code=3
    )


@check
def undo_keeps_the_only_copy(b):
    run(f"bucket versions {b} on")
    put(b, "a", "b", "c")
    run(f"rm {b}/b")
    run(f"bucket versions {b} off")
    put(b, "a", "b", body="only")
    for key in "ab":
        run(f"undo {b}/{key}", "keeps no new versions", code=4)
        run(f"get {b}/{key}", "only")
    run(f"rm {b}/c")
    run(f"undo {b}/c", "restored")


@check
def final_settings_ask(b):
    run(f"bucket history {b} --keep 1d")
    put(b, "a", "a")
    run(f"snapshot create {b} good")
    run(f"bucket versions {b} on")
    for verb, flags, loss, state in [
        ("history", "--off", "1 snapshot", "keeps changes"),
        ("lifecycle", "--expire 1", "1 object version (1 B), 0 of them", "no rules"),
        ("lock", "--days 1 --mode compliance", "not even root", "no object lock"),
    ]:
        run(f"bucket {verb} {b} {flags}", loss, STORE.url, reply="n", code=1)
        run(f"bucket {verb} {b}", state)
        assert state not in run(f"bucket {verb} {b} {flags}", reply="y")
    run(f"bucket lifecycle {b} --expire 2 --yes", reply="n")


@check
def longer_expiry_is_in_force(b):
    set_rules(b, whole={}, logs={"Prefix": "logs/"})
    run(f"bucket lifecycle {b} --expire 365", f"wins where both apply: {b}/logs/")
    run(f"bucket lifecycle {b} --prefix logs/ --expire 90", "no longer in force")
    assert [it["Expiration"]["Days"] for it in S3.get_bucket_lifecycle_configuration(Bucket=b)["Rules"]] == [365, 90]


@check
def rules_are_shown_in_full(b):
    set_rules(b, tagged={"Tag": {"Key": "tmp", "Value": "yes"}}, large={"ObjectSizeGreaterThan": 9}, whole={})
    run(f"bucket lifecycle {b} --old-versions 30", "the tag tmp=yes", "more than 9 bytes")
    run(f"bucket versions {b} on", "old versions after 30 days")
    run(f"bucket lifecycle {b} --uploads 7", f"no longer in force: {b}/: deletes old versions")
    run(f"bucket lifecycle {b} --remove tagged")
    run(f"bucket lifecycle {b} --remove tagged", code=3)
    assert [it["id"] for it in json.loads(run(f"bucket lifecycle {b} --json"))] == ["large", "whole", "kvfs:"]


@check
def apply_names_what_stays(b):
    def applied(line, *parts):
        Path("store.toml").write_text(f"[buckets.{b}]\n{line}")
        return run("apply store.toml", *parts)

    for field in ["expire_days", "old_versions_days", "quota", "max_objects"]:
        applied(f"{field} = 30", *([STORE.url, "30 days"] if field.endswith("days") else []))
        applied("", f"keeps its {field}")
        applied(f'{field} = "none"', "done")
    assert "warning" not in applied('expire_days = "none"', "nothing to change")


@check
def reader_who_still_writes(b):
    assert "warning" not in run(f"user add ann --write {b}") + run(f"user add bob --read {b} --write {b}/in/")
    run(f"user add ann --read {b}", f"ann still writes {b}")
    run(f"user add bob --read {b}/in/x", f"bob still writes {b}/in/x/")


@check
def policy_and_restore_name_their_commands(b):
    run(f"bucket policy {b}", "kvfs bucket redundancy", "kvfs bucket access", code=2)
    run("backup restore target", "kvfs cluster recover --from", code=2)
    run("backup resume", "kvfs cluster resume", code=2)
    run("cluster remove a --disk 2", "kvfs disk remove SERVER:PATH", code=2)


@check
def arguments_without_effect(b):
    for folder in ["/site", "./site"]:
        run(f"bucket access {b} --read public --folder {folder}", '--folder "site"')
    for name in ["Public", "anonymous"]:
        run(f"bucket access {b} --remove {name}", "changes nothing")
    denial = {"Effect": "Deny", "Action": "s3:*", "Resource": f"arn:aws:s3:::{b}/hr/"}
    Path("deny.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    run("user add denied --policy deny.json", "hr/*", code=1)
    Path("deny.json").write_text(json.dumps({"Statement": denial | {"Action": "s3:DeleteObject"}}))
    run("user add denied --policy deny.json", "hr/*")


@check
def values_as_people_type_them(b):
    for text, read in [
        ("3m", " min"),
        ("2099-12-24", "2099-12-24T00:00:00"),
        ("'2099-12-24 14:00 +01:00'", "T13:00:00"),
    ]:
        run(f"user add guest{len(text)} --expires {text}", "expires at", read)
    run("user add late --expires 2020-01-01", "has passed", code=2)
    for text, count in [("20M", 20_000_000), ("1.5k", 1500)]:
        assert json.loads(run(f"bucket quota {b} --objects {text} --json"))["quota"]["objects"] == count
    run(f"bucket quota {b} --objects 1.5", code=2)
    run("cluster plan 6x4TB --small-objects 20M")
    run(f"bucket lifecycle {b} --expire 1y", "365 days")
    for day in ["yesterday", "Today"]:
        run(f"undo -r {b} --since {day}", "00:00:00", code=3)


@check
def forks(b):
    run(f"bucket fork s3://{b} s3://{b}-2/", "forked")
    run(f"user add tester --write {b}-2", "another rule overrides")
    for name, rights in [("plain", f"--write {b}"), ("watcher", "--policy monitor")]:
        key = json.loads(run(f"user add {name} {rights} --json"))
        for line in [f"fork {b} {b}-3", f"history {b} --off", f"quota {b} --size 1G"]:
            text = run(
                f"bucket {line}", "root key", code=4, KVFS_ACCESS_KEY_ID=key["id"], KVFS_SECRET_ACCESS_KEY=key["secret"]
            )
            assert "KvfsMonitor" not in text


@check
def errors_name_the_next_step(b):
    put(b, "folder/a")
    for cwd in [None, BELOW_SERVER.parent]:
        run(f"rm {b}/folder", f"{b}/folder is a folder", code=3, cwd=cwd)
        run("ls absent --folders", "there is no bucket absent", "kvfs mb", code=3, cwd=cwd)
    run(
        f"login {STORE.url.replace('http', 'https')} --id {STORE.key} --secret-env SECRET",
        "write http://",
        code=5,
        SECRET=STORE.secret,
    )
    run("cat", "'get'", code=2)
    run("fork", "'bucket fork'", code=2)


@check
def help_names_the_features(_):
    run("--help", "fork", "snapshot", "mirror", "plan")


@check
def removal_asks_before_it_lowers_the_protection(_):
    server = Machine("a", 4).start()
    try:
        server.ready().until_safe()
        remove = "disk remove --client a/kvfs-data/client.toml a:"
        # Three disks still hold three copies.
        assert "[y/N]" not in run(f"{remove}4", f"remove the disk a:{server.disks[3]}", reply="n")
        run(f"{remove}3", "only two copies", "[y/N]", reply="n", code=1)
        assert [disk["state"] for disk in server.kvfs("disk", "list")] == ["In"] * 3
        assert "[y/N]" not in run(f"{remove}3 --yes", "removed", reply="n")
        assert "[y/N]" not in run(f"{remove}2", "one disk is left", "removed")
    finally:
        server.kill()


@check
def disk_commands_ask_before_they_convert_or_give_up(_):
    server = Machine("a", 6, **ROOT).start()
    try:
        server.ready().until_safe()
        client = "--client a/kvfs-data/client.toml"
        server.until("a code", lambda report: report["ec"] == "4+2", "cluster", "redundancy")
        s3 = server.store().s3
        s3.create_bucket(Bucket="wide")
        s3.put_object(Bucket="wide", Key="striped", Body=os.urandom(2 << 20))
        disk = f"a:{server.disks[5]}"

        run(f"disk lose {disk} --force {client}", "will not use this disk again", "[y/N]", reply="n", code=1)
        run(f"disk remove {disk} {client}", "redundancy of the store to copies", "[y/N]", reply="n", code=1)
        assert server.kvfs("cluster", "redundancy")["setting"] == "auto"
        assert not any(node["lost"] for node in server.kvfs("disk", "list"))
        run(f"disk remove {disk} {client}", "[y/N]", f"removed {disk}", reply="y")
        assert server.kvfs("cluster", "redundancy")["setting"] == "auto"
    finally:
        server.kill()


@check
def banner_stands_alone(_):
    words = [KVFS, "server", "--addr", free_address(), "--cluster-addr", free_address()]
    for _start in range(2):
        _, text = on_terminal(words, "", until="console:", env=PLAIN)
        assert "kvfs is ready" in text and "INFO" not in text, text


run_checks()
