"""A mirror tries failed objects again, and keeps copies that are newer than its restored source."""

import contextlib
import re
import sys
import threading

import stores
import strict_store
from stores import KVFS, operate, until

target, address = strict_store.start("kms", "hiding"), stores.free_address()


def put(bucket, body, *keys, **more):
    for key in keys:
        source.s3.put_object(Bucket=bucket, Key=key, Body=body.encode(), **more)


def copies(bucket):
    return {key: it.body.decode() for key, it in dict(target.buckets[bucket]).items() if not key.startswith(".")}


def named(bucket, *arguments):
    return set(target.mirrored(source, bucket, *arguments, code=10)[1])


def failures():
    put("failing", "old", "deleted", "refused")
    target.mirrored(source, "failing")
    operate("kms", "create", "lost")
    put("failing", "new", "a", ServerSideEncryption="aws:kms", SSEKMSKeyId="lost")
    operate("kms", "disable", "lost")
    put("failing", "new", "refused", "z")
    source.s3.delete_object(Bucket="failing", Key="deleted")

    # If no object succeeds, the target has failed, and the changes wait.
    target.refuses = lambda method, _: method in ("PUT", "DELETE")
    target.mirrored(source, "failing", "--delete", code=4)
    target.refuses = lambda method, key: method in ("PUT", "DELETE") and key in ("deleted", "refused")
    for _ in range(2):
        assert named("failing", "--delete", "--jobs", "1") == {"a", "deleted", "refused"}
    assert copies("failing") == {"deleted": "old", "refused": "old", "z": "new"}
    until(lambda: "is incomplete: 3 objects differ, such as a:" in operate("status", "--output", "json"))

    operate("kms", "enable", "lost")
    target.refuses = lambda *_: False
    assert target.mirrored(source, "failing", "--delete") == (2, {})
    assert {key: it.body for key, it in target.buckets["failing"].items()} == dict.fromkeys(
        ["a", "refused", "z"], b"new"
    )
    until(lambda: "reader-behind" not in operate("status", "--output", "json"))


def changed_options():
    """A run finds what the options of an earlier one have left out."""
    source.s3.create_bucket(Bucket="options")
    put("options", "a", "early", "late", "stays")
    target.mirrored(source, "options")
    source.s3.delete_object(Bucket="options", Key="early")
    target.mirrored(source, "options")
    source.s3.delete_object(Bucket="options", Key="late")
    assert named("options", "--delete") == {"early"}
    target.mirrored(source, "options", "--prune")

    put("options", "a", "tagged", Tagging="a=b")
    target.mirrored(source, "options", "--no-tags")
    target.mirrored(source, "options")
    assert target.s3.get_object_tagging(Bucket="options", Key="tagged")["TagSet"] == [{"Key": "a", "Value": "b"}]
    assert set(target.buckets["options"]) == {"stays", "tagged"}


def hidden_keys():
    source.s3.create_bucket(Bucket="hiding")
    put("hiding", "a", "a", "b/c", "d", "k" * 1024)
    target.mirrored(source, "hiding")
    put("hiding", "a", "a/b", "b")
    assert named("hiding") == named("hiding") == {"a/b", "b/c"}
    target.rules.add("replacing")
    put("hiding", "a", "d/e")
    assert named("hiding") == {"a/b", "b/c", "d"}


def more_than_the_list_holds():
    """A running mirror goes on, and later copies all failed objects without a new change."""
    source.s3.create_bucket(Bucket="many")
    keys = [f"refused/{nth}" for nth in range(1010)]
    put("many", "a", *keys)
    target.refuses = lambda method, key: method == "PUT" and key.startswith("refused/")
    assert named("many") == named("many") == set(keys)
    with stores.running(
        [KVFS, "mirror", "--from", f"{source.url}/many", "--to", f"{target.url}/many"],
        env=target.variables() | source.as_own(),
    ):
        for key in "x", "y":
            put("many", "a", key)
            until(lambda key=key: key in copies("many"))
        target.refuses = lambda *_: False
        until(lambda: set(target.buckets["many"]) == {*keys, "x", "y"})


def after_the_restore():
    # A write on top of the older object does not make the newer copy dispensable.
    put("books", "saturday", "rewritten")
    kept = {"ledger", "unstamped", "rewritten", "removed", "created", "created again"}
    assert named("books") == named("books", "--compare") == kept
    put("books", "sunday", "ledger", "same", "created again")
    for key in "removed", "obsolete":
        source.s3.delete_object(Bucket="books", Key=key)
    assert named("books", "--delete") == kept
    assert named("books", "--prune") == kept
    assert copies("books") == dict.fromkeys(kept, "friday") | {"same": "sunday"}

    # The operator takes one copy, and gives up the others.
    target.imported("--overwrite", "s3://books/ledger", variables=target.variables() | source.as_own())
    assert named("books", "--delete") == kept - {"ledger"}
    target.mirrored(source, "books", "--overwrite", "--prune")
    assert copies("books") == {
        "ledger": "friday",
        "unstamped": "monday",
        "rewritten": "saturday",
        "same": "sunday",
        "created again": "sunday",
    }


def settled_copies():
    """Equal copies block no later write, and the report of a lost key can end without its delete."""
    assert named("settled") == {"lost"}
    put("settled", "saturday", "lost")
    for key in "deleted", "lost":
        source.s3.delete_object(Bucket="settled", Key=key)
    assert named("settled") == {"lost"}
    put("settled", "sunday", "deleted", "compared")
    assert named("settled", "--compare") == {"lost"}
    for option in "--overwrite", "--compare":
        target.mirrored(source, "settled", option)
    assert copies("settled") == {"lost": "friday", "deleted": "sunday", "compared": "sunday"}


def new_source():
    """A new store can have the cursors of the old one."""
    source.s3.create_bucket(Bucket="reborn")
    put("reborn", "old", "only")
    target.mirrored(source, "reborn")
    old = target.buckets["reborn"].pop("only")
    source.s3.delete_object(Bucket="reborn", Key="only")
    source.s3.delete_bucket(Bucket="reborn")
    source.s3.create_bucket(Bucket="reborn")
    put("reborn", "new", "other")
    target.mirrored(source, "reborn")
    stamp, feed = "x-amz-meta-kvfs-mirror", re.compile("^[^./]+")
    old.headers[stamp] = feed.sub(feed.match(target.buckets["reborn"]["other"].headers[stamp])[0], old.headers[stamp])
    target.buckets["reborn"]["only"] = old
    assert named("reborn", "--prune") == {"only"}


def hold(method, key):
    """Holds a mirror between getting its cursor and listing the source."""
    if method == "GET" and key.endswith(".failures"):
        is_held.set()
        is_restored.wait()


is_held, is_restored = threading.Event(), threading.Event()
with contextlib.ExitStack() as stack:
    with stores.kvfs(address=address) as source:
        for name in "failing", "books", "live", "settled":
            source.s3.create_bucket(Bucket=name)
        failures()
        changed_options()
        hidden_keys()
        new_source()
        if "long" in sys.argv:
            more_than_the_list_holds()
        put("books", "monday", "ledger", "unstamped", "rewritten", "removed", "same", "obsolete")
        put("live", "monday", "ledger")
        target.mirrored(source, "live")
        put("settled", "monday", "deleted", "compared")
        operate("meta", "backup", "--out", "backup.kvfs")
        put("settled", "friday", "lost")
        put("books", "friday", "ledger", "unstamped", "rewritten", "removed", "created", "created again")
        put("live", "friday", "ledger")
        for name in "books", "live", "settled":
            target.mirrored(source, name)

        # A copy without a stamp is not made again.
        target.buckets["books"]["unstamped"].headers.pop("x-amz-meta-kvfs-mirror", None)
        assert target.mirrored(source, "books", "--compare") == (0, {})
        target.refuses = hold
        command = [KVFS, "mirror", "--once", "--compare", "--from", f"{source.url}/live", "--to", f"{target.url}/live"]
        mirror = stack.enter_context(stores.running(command, env=target.variables() | source.as_own()))
        until(is_held.is_set)

    operate("meta", "restore", "--from", "backup.kvfs", "--data-dir", "kvfs-data/meta", "--force")
    with stores.kvfs(address=address) as source:
        is_restored.set()
        assert mirror.wait() != 0
        assert named("live") == {"ledger"} and copies("live") == {"ledger": "friday"}
        after_the_restore()
        settled_copies()
