"""`kvfs ls` finds what filtering a full listing finds, reveals nothing hidden, and admits what it has not read."""

import contextlib
import json
import random
import re
import shlex
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

from command_checks import BELOW_SERVER, PLAIN, S3, STORE, check, keys, put, run, run_checks
from minio_tools import policy_file, send
from stores import KVFS, Store

SSE_C = dict(SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
TAG_VALUES = ["draft", "Draft", "a b+c=d", "größe", ""]
META_VALUES = ["x100", "x1000", "a <b> & c"]
NATIVE = BELOW_SERVER.parent


class Object(NamedTuple):
    key: str
    size: int
    seconds: float
    tags: dict
    meta: dict


def start(line, cwd=None, **variables):
    words = [KVFS, "ls", *shlex.split(line)]
    pipe = subprocess.PIPE
    return subprocess.Popen(words, env=PLAIN | variables, cwd=cwd, stdout=pipe, stderr=pipe, text=True)


def ls(line, **options):
    """Returns the exit code, the output and the messages without the progress."""
    with start(line, **options) as process:
        output, messages = process.communicate()
    return process.returncode, output, re.sub(r"searched \d+ objects\n", "", messages)


def fill(bucket, objects):
    """Uploads objects with their times, as an import does."""
    s3 = Store(STORE.url, STORE.key, STORE.secret).s3
    times = {it.key: it.seconds for it in objects}

    def backdate(request, **_):
        key = urllib.parse.unquote(request.url.split(f"/{bucket}/")[1])
        request.headers["x-amz-kvfs-source"] = "elsewhere"
        request.headers["x-amz-kvfs-source-time"] = str(int(times[key] * 1000))

    def upload(it):
        tags = urllib.parse.urlencode(it.tags, quote_via=urllib.parse.quote)
        s3.put_object(Bucket=bucket, Key=it.key, Body="x" * it.size, Tagging=tags, Metadata=it.meta)

    s3.meta.events.register("before-sign.s3.PutObject", backdate)
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(upload, objects))


def draw_search(draw):
    """Returns random flags, and a function that applies them to a list of objects."""
    tag, meta, bound = draw.choice(TAG_VALUES), draw.choice(META_VALUES), draw.randrange(4)
    conditions = [
        (["--tag", f"state={tag}"], lambda it: it.tags.get("state") == tag),
        (["--tag", "team=web"], lambda it: it.tags.get("team") == "web"),
        (["--meta", f"Camera={meta}"], lambda it: it.meta.get("camera") == meta),
        (["--larger", str(bound)], lambda it: it.size > bound),
        (["--name", "*.jpg"], lambda it: it.key.endswith(".jpg")),
    ]
    conditions = draw.sample(conditions, draw.randrange(3))
    ranks = {"newest": lambda it: -it.seconds, "oldest": lambda it: it.seconds, "largest": lambda it: -it.size}
    order, limit = draw.choice([None, *ranks]), draw.choice([None, 1, 7, 1000])
    flags = [word for words, _ in conditions for word in words]
    flags += ["--sort", order] * bool(order) + ["--limit", str(limit)] * bool(limit)

    def apply(objects):
        found = sorted((it for it in objects if all(holds(it) for _, holds in conditions)), key=lambda it: it.key)
        return [it.key for it in (sorted(found, key=ranks[order])[:1000] if order else found)[:limit]]

    return shlex.join(flags), apply


@check
def model(b):
    draw = random.Random(1)
    objects = []
    for nth in range(1300):
        # The first page has no tags and no metadata, and most times and sizes occur many times.
        folder, has_labels = ("a", False) if nth < 1000 else (draw.choice(["b", "ü c"]), True)
        tags = {"state": draw.choice(TAG_VALUES), "team": draw.choice(["web", "db"])}
        tags = dict(draw.sample(sorted(tags.items()), draw.randrange(3) * has_labels))
        meta = {"camera": draw.choice(META_VALUES)} if has_labels and draw.random() < 0.7 else {}
        key = f"{folder}/{draw.getrandbits(40):x}.{draw.choice(['jpg', 'txt'])}"
        objects.append(Object(key, draw.randrange(5), 1_600_000_000 + draw.randrange(50), tags, meta))
    fill(b, objects)

    # Only the native API can write and list a key that is not UTF-8.
    assert send(run(f"sign PUT /v1/o/{b}/0%FF --base {STORE.url}", cwd=NATIVE).strip(), "PUT", b"x" * 9)[0] < 300
    binary = Object(json.loads(ls(f"{b}/0 --json", cwd=NATIVE)[1])[0]["key"], 9, int(time.time()), {}, {})

    for _ in range(40):
        flags, apply = draw_search(draw)
        for cwd in [None, NATIVE]:
            code, output, messages = ls(f"{b} {flags} --output json", cwd=cwd)
            is_native = cwd and "--tag" not in flags and "--meta" not in flags
            assert code == 0, messages
            assert [it["key"] for it in json.loads(output)] == apply(objects + [binary] * bool(is_native)), flags
            assert ("left out 0%FF" in messages) != bool(is_native), (flags, messages)

    run(f"ls {b} --sort oldest", "these are the first 1000 of 1300 objects")
    for cwd in [None, NATIVE]:
        plain, first = (json.loads(ls(f"{b}/b/ --json {flags}", cwd=cwd)[1]) for flags in ["", "--sort largest"])
        assert sorted(first, key=lambda it: it["key"]) == plain


@check
def hidden_values_change_no_result(b):
    listing, reading = f"Allow s3:ListBucket {b}", f"Allow s3:GetObject,s3:GetObjectTagging {b}/*"
    users = {}
    for name, rights in {
        "one-folder": f"--read {b}/open/",
        "denied": "--policy " + policy_file(listing, reading, f"Deny s3:GetObject,s3:GetObjectTagging {b}/private/*"),
        "no-tags": "--policy " + policy_file(listing, f"Allow s3:GetObject {b}/*"),
    }.items():
        key = json.loads(run(f"user add {name} {rights} --json"))
        users[name] = {"KVFS_ACCESS_KEY_ID": key["id"], "KVFS_SECRET_ACCESS_KEY": key["secret"]}
    S3.put_object(Bucket=b, Key="open/a", Tagging="k=v", Metadata={"k": "v"})

    # Each case has the user, the arguments, the exit code, the output and a part of the messages.
    cases = [
        ("one-folder", "/open/ --tag k=v --meta k=v", 0, "open/a\n", ""),
        ("one-folder", "/open --tag k=v", 0, "open/a\n", ""),
        ("denied", " --tag k=v", 0, "open/a\n", "1 of 2 could not be searched, because tags are hidden"),
        ("denied", " --meta k=v --sort newest", 0, "open/a\n", "1 of 2 could not be searched"),
        ("denied", " --tag k=w --json", 0, "[\n]\n", "more objects may match"),
        ("denied", " --tag k=v --name a", 0, "open/a\n", ""),
        ("denied", "/private/ --meta k=v", 1, "", "no object could be searched"),
        ("no-tags", " --tag k=v", 1, "", "s3:GetObjectTagging"),
        ("no-tags", " --tag k=v --name '*?'", 0, "", "nothing was found"),
    ]
    for value in "vw":
        S3.put_object(Bucket=b, Key="private/b", Tagging=f"k={value}", Metadata={"k": value})
        for user, arguments, code, output, part in cases:
            found = ls(b + arguments, **users[user])
            assert found[:2] == (code, output) and part in found[2] and bool(part) == bool(found[2]), (arguments, found)
        code, output, _ = ls(f"{b}/private/ --tag k=v", **users["one-folder"])
        assert code != 0 and not output


@check
def metadata_of_sse_c_is_hidden(b):
    S3.put_object(Bucket=b, Key="plain", Metadata={"k": "v"})
    S3.put_object(Bucket=b, Key="managed", Metadata={"k": "v"}, ServerSideEncryption="AES256")
    for value in "vw":
        S3.put_object(Bucket=b, Key="single", Body="x" * 100_000, Metadata={"k": value}, Tagging="t=1", **SSE_C)
        upload = dict(Bucket=b, Key="parts")
        upload["UploadId"] = S3.create_multipart_upload(Metadata={"k": value}, **upload, **SSE_C)["UploadId"]
        part = {"PartNumber": 1, "ETag": S3.upload_part(PartNumber=1, Body="x", **upload, **SSE_C)["ETag"]}
        S3.complete_multipart_upload(MultipartUpload={"Parts": [part]}, **upload)

        code, output, messages = ls(f"{b} --meta k=v")
        assert (code, output) == (0, "managed\nplain\n") and "2 of 4" in messages and "SSE-C" in messages, messages
    assert ls(f"{b} --tag t=1") == (0, "single\n", "")


@check
def flags_are_checked_and_only_list(b):
    run(f"bucket versions {b} on")
    for key, state in [("a", "old"), ("a", "new"), ("d/b", "new"), ("gone", "new")]:
        S3.put_object(Bucket=b, Key=key, Tagging=f"state={state}", Metadata={"state": state})
    S3.delete_object(Bucket=b, Key="gone")
    for flags, expected in [
        ("--tag state=new", "a d/b"),
        ("--tag state=old", ""),
        ("--meta X-Amz-Meta-State=new --limit 1", "a"),
        ("--tag state=new --folders", "a"),
        ("--sort largest --folders", "a"),
        *((f"--tag 'state={pattern}'", "") for pattern in ["n.w", "new,old", "ne"]),
    ]:
        assert run(f"ls {b} {flags}").split() == expected.split(), flags
    # There are no patterns, no alternatives and no lists.
    for flags in ["--tag 'state=n*'", "--tag 'state=new|old'", "--meta state=new,other=1", "--meta other="]:
        code, output, messages = ls(f"{b} {flags}")
        assert (code, output) == (0, "") and "no patterns and no lists" in messages, (flags, messages)
    assert len(json.loads(run(f"ls {b} --versions --limit 2 --json"))) == 2

    for line, part in [
        (f"ls {b} --tag state", "expected NAME=VALUE"),
        (f"ls {b} --meta =x", "the name before `=` is missing"),
        (f"ls {b} --meta a+b=x", "a listing shows only names"),
        (f"ls {b} --tag state=new --tag state=old", "two values"),
        (f"ls {b} --sort name", "newest, oldest, largest"),
        (f"ls {b} --limit 0", "at least 1"),
        (f"ls {b} --sort newest --limit 1001", "at most 1000"),
        ("ls s3:// --limit 1", "need a bucket"),
        *((f"ls {b} --versions {flag}", "--versions") for flag in ["--tag a=b", "--meta a=b", "--sort newest"]),
    ]:
        run(line, part, code=2)

    put(b, "untagged")
    for command in [f"rm -r {b} --yes", f"mv -r s3://{b}/ s3://{b}/moved/", f"sync s3://{b}/d/ s3://{b}/e/ --delete"]:
        for flag in ["--tag state=new", "--meta state=new", "--sort newest", "--limit 1"]:
            run(f"{command} {flag}", flag.split()[0], code=2)
    assert keys(b) == ["a", "d/b", "untagged"]


@check
def unusual_names_and_encodings_are_found(b):
    S3.put_object(Bucket=b, Key="tagged", Tagging="a%3Db=c")
    assert run(f"ls {b} --tag a=b=c").split() == ["tagged"]

    # boto3 refuses metadata that is not ASCII, so these uploads are anonymous.
    statement = dict(Effect="Allow", Principal="*", Action="s3:PutObject", Resource=f"arn:aws:s3:::{b}/*")
    S3.put_bucket_policy(Bucket=b, Policy=json.dumps(dict(Version="2012-10-17", Statement=[statement])))
    encodings = ["latin-1", "utf-8"]
    for encoding in encodings:
        headers = {"x-amz-meta-city": "Köln".encode(encoding)}
        request = urllib.request.Request(f"{STORE.url}/{b}/{encoding}", b"", headers, method="PUT")
        urllib.request.urlopen(request).close()
    assert run(f"ls {b} --meta city=Köln").split() == encodings


@check
def encoded_words_are_found(b):
    S3.put_object(Bucket=b, Key="base64", Metadata={"place": "=?UTF-8?B?S8O2bG4=?="})
    S3.put_object(Bucket=b, Key="quoted", Metadata={"place": "=?iso-8859-1?Q?K=F6ln?="})
    assert run(f"ls {b} --meta place=Köln").split() == ["base64", "quoted"]
    assert ls(f"{b} --meta 'place==?UTF-8?B?S8O2bG4=?='") == (0, "base64\n", "")


@check
def standard_headers_are_found(b):
    S3.put_object(Bucket=b, Key="table", ContentType="text/csv")
    S3.put_object(Bucket=b, Key="cached", CacheControl="max-age=60")
    assert run(f"ls {b} --meta content-type=text/csv") == "table\n"
    assert run(f"ls {b} --meta Cache-Control=max-age=60") == "cached\n"


@check
def a_list_of_tags_is_refused(b):
    Path("photo").write_text("x")
    put(b, "tagged")
    run(f"cp photo s3://{b}/ --tag country=FR,year=1999", "repeat the argument", code=2)
    run(f"tag {b}/tagged 'country=FR&year=1999'", "repeat the argument", code=2)
    run(f"tag {b}/tagged hash=YQ==", "hash=YQ==")
    assert keys(b) == ["tagged"]


@check
def objects_of_one_second_are_sorted(b):
    fill(b, [Object(f"k{digit}", 0, 1_600_000_000 + nth / 8, {}, {}) for nth, digit in enumerate("31402")])
    assert run(f"ls {b} --sort newest --limit 2").split() == ["k2", "k0"]
    assert run(f"ls {b} --sort oldest --limit 2").split() == ["k3", "k1"]
    # For other clients, a list agrees with the header `Last-Modified`.
    assert {it["LastModified"].microsecond for it in S3.list_objects_v2(Bucket=b)["Contents"]} == {0}


@contextlib.contextmanager
def long_listing(pages, before_page):
    """Serves pages of tagged objects, each larger than the last. Refuses a page if `before_page` returns true."""
    requests = []

    class Handler(BaseHTTPRequestHandler):
        def log_request(self, *_):
            requests.append(f"{self.command} {self.path.split('?')[0]}")

        def do_GET(self):
            page = int(dict(urllib.parse.parse_qsl(self.path.partition("?")[2])).get("continuation-token", 0))
            entries = "".join(
                f"<Contents><Key>{nth:0200}</Key><LastModified>2026-01-01T00:00:00.000Z</LastModified>"
                f"<Size>{nth}</Size><UserTags>k=v</UserTags></Contents>"
                for nth in range(page * 1000, page * 1000 + 1000)
            )
            more = f"<IsTruncated>{str(page + 1 < pages).lower()}</IsTruncated>"
            more += f"<NextContinuationToken>{page + 1}</NextContinuationToken>"
            status, body = 200, f"<ListBucketResult>{more}{entries}</ListBucketResult>"
            if before_page(page):
                status, body = 403, "<Error><Code>AccessDenied</Code><Message>refused midway</Message></Error>"
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        yield dict(KVFS_ENDPOINT=url, KVFS_ACCESS_KEY_ID="id", KVFS_SECRET_ACCESS_KEY="the-secret"), requests
        server.shutdown()


@check
def memory_does_not_grow(b):
    peaks_kib = {}
    has_started = threading.Event()

    def measure(page):
        has_started.wait()
        peaks_kib[page] = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1])

    # Each object displaces another one. The keys between the two readings have 18 MB.
    with long_listing(100, measure) as (variables, requests):
        with start(f"{b} --tag k=v --sort largest", **variables) as process:
            has_started.set()
            output, messages = process.communicate()
    assert list(map(int, output.split())) == list(range(99_999, 98_999, -1)), messages
    assert peaks_kib[99] - peaks_kib[9] < 8 << 10, peaks_kib
    # A search only lists: it stores nothing, and sends no request for a single object.
    assert requests == [f"GET /{b}"] * 100, set(requests)


@check
def an_error_is_no_result(b):
    with long_listing(5, lambda page: page == 3) as (variables, requests):
        assert ls(f"{b} --tag k=v --limit 3", **variables)[0] == 0 and len(requests) == 1
        code, output, messages = ls(f"{b} --sort largest", **variables)
        assert code != 0 and not output and "refused midway" in messages, messages
        code, output, _ = ls(f"{b} --tag k=v --json", **variables)
        assert code != 0 and output.startswith("[") and not output.rstrip().endswith("]")


@check
def a_long_search_shows_progress(b):
    with long_listing(3, lambda _: False) as (variables, _):
        run(f"ls {b} --tag k=other", "searched 1000 objects", reply="", TERM="xterm", **variables)
        assert "searched" not in run(f"ls {b} --limit 1001", reply="", TERM="xterm", **variables)


run_checks()
