"""`kvfs backup ls` and `kvfs backup get` return what S3 has stored, after the store is gone."""

import json
import os
import shutil
import subprocess
from datetime import datetime
from pathlib import Path

from machines import ROOT, Machine
from offsite_properties import CUSTOMER_KEY, noise
from stores import KVFS

MIB = 1 << 20
SECRET = dict(KVFS_CLUSTER_SECRET=noise("secret", 32).hex())
PLAIN = {
    "empty": b"",
    "note": b"second",
    "a/b/small": b"small",
    "a/coded": noise("coded", 17 * MIB + 3),
    "line\nbreak\x1b[31m": b"odd",
}
PARTS = [noise("first part", 5 * MIB + 1), b"second part"]
ENCRYPTED = {"empty": b"", "packet": noise("packet", 1 << 16), "coded": noise("encrypted", 2 * MIB + 1)}
ODD = {key: key.encode() for key in ["a//b", "/leading", "table.1", "table/part", "both", "both/in", "c//d", "c/%/d"]}
ODD["table"] = b""


def backup(line, code=0, **variables):
    """Runs a command at the other site, which has the key file."""
    verb, *words = line.split()
    done = subprocess.run(
        [KVFS, "backup", verb, "target", *words, "--key", "offsite.key"],
        env=os.environ | variables,
        capture_output=True,
        check=False,
    )
    assert done.returncode == code, (line, done.returncode, done.stdout[:1000], done.stderr)
    return done


def values(line, code=0, **variables):
    return json.loads(backup(f"{line} --output json", code, **variables).stdout)


def files(directory):
    return {
        str(path.relative_to(directory)): path.read_bytes() for path in Path(directory).rglob("*") if path.is_file()
    }


def upload_parts(s3, bucket, **options):
    name = dict(Bucket=bucket, Key="parts")
    name["UploadId"] = s3.create_multipart_upload(**name, **options)["UploadId"]
    parts = [
        dict(PartNumber=nth, ETag=s3.upload_part(**name, PartNumber=nth, Body=body)["ETag"])
        for nth, body in enumerate(PARTS, 1)
    ]
    s3.complete_multipart_upload(**name, MultipartUpload=dict(Parts=parts))


def write_target():
    """Writes two restore points. Returns the id of an old version."""
    Path("master.key").write_text(noise("master", 32).hex())
    Path("client.key").write_text(CUSTOMER_KEY["SSECustomerKey"])
    server = Machine(
        "a",
        6,
        **ROOT,
        **SECRET,
        KVFS_REDUNDANCY="4+2",
        KVFS_MASTER_KEY_FILE="../master.key",
        KVFS_BUCKETS="docs,secret,paths,gone",
    )
    s3 = server.start().ready().store().s3
    s3.put_bucket_versioning(Bucket="docs", VersioningConfiguration={"Status": "Enabled"})
    old = s3.put_object(Bucket="docs", Key="note", Body=b"first")["VersionId"]
    for key, body in (PLAIN | {"folder/": b""}).items():
        s3.put_object(Bucket="docs", Key=key, Body=body)
    upload_parts(s3, "docs")
    for key, body in ENCRYPTED.items():
        s3.put_object(Bucket="secret", Key=key, Body=body, ServerSideEncryption="AES256")
    upload_parts(s3, "secret", ServerSideEncryption="AES256")
    s3.put_object(Bucket="secret", Key="client", Body=b"of the client", **CUSTOMER_KEY)
    for key, body in ODD.items():
        s3.put_object(Bucket="paths", Key=f"odd/{key}", Body=body)
    for key in ["in/../escaped", f"in/{os.getcwd()}/escaped", "in/link/escaped", "in/" + "x" * 300, "in/good"]:
        s3.put_object(Bucket="paths", Key=key, Body=b"x")
    s3.put_object(Bucket="gone", Key="a", Body=b"x")
    assert server.kvfs("status")["data"]["stripes"] > 0
    Path("offsite.key").write_text(json.dumps(server.kvfs("backup", "add", "offsite")))
    backup(f"run --from http://{server.place.s3} --once")

    s3.put_object(Bucket="docs", Key="note", Body=b"ransom")
    s3.put_object(Bucket="docs", Key="zz", Body=b"new")
    s3.delete_object(Bucket="docs", Key="a/b/small")
    server.kvfs("rb", "gone", "--force")
    backup(f"run --from http://{server.place.s3} --once")
    for flag in ["--versions", "--folders"]:
        # A list over S3 has whole seconds, and not always the content type. Only a store shows authors.
        listed = [
            [row | {"content_type": None, "author": None, "created_at": row.get("created_at", "")[:19]} for row in rows]
            for rows in [values(f"ls docs {flag}"), server.kvfs("ls", "docs", flag)]
        ]
        assert listed[0] == listed[1], [pair for pair in zip(*listed, strict=True) if pair[0] != pair[1]]
    check_rewritten_objects(server)
    server.destroy()
    return old


def check_rewritten_objects(server):
    """A rewrite gives objects chunks that the target lacks, although the target has the objects."""
    server.kvfs("bucket", "redundancy", "docs", "--copies", "2")
    server.kvfs("bucket", "rewrite", "docs", "--wait")
    server.stop()
    for disk in server.disks:
        shutil.rmtree(disk)
        os.mkdir(disk)
    server.start().until("the disks are empty", lambda status: "disk-unused" in str(status["warnings"]), "status")
    server.kvfs("cluster", "replace", server.name, "--force")
    advice = backup("fill --client a/kvfs-data/client.toml", 11).stdout
    assert b"`kvfs backup get`" in advice and b"`kvfs cluster recover --from" in advice, advice


def check_lists():
    assert [bucket["name"] for bucket in values("ls --at p1")] == ["docs", "gone", "paths", "secret"]
    assert [row["key"] for row in values("ls docs/a/ --at p1")] == ["a/b/small", "a/coded"]
    assert b"\x1b" not in backup("ls docs").stdout
    changes = [f"{row['change']} {row['bucket']}/{row['key']}" for row in values("ls --since p1")]
    assert changes == ["deleted docs/a/b/small", "changed docs/note", "added docs/zz", "deleted gone/a"], changes
    assert b"0 added, 1 changed, 0 deleted" in backup("ls docs/n --since p1").stdout
    assert values("ls --since p2") == []
    backup("ls gone", 3)
    empty = backup("ls docs/a/b/")
    assert not empty.stdout and b"has no objects in docs/a/b/; choose another point" in empty.stderr, empty
    assert b"has no objects" not in backup("ls docs/a/b/ --at p1").stderr


def check_objects(old):
    for options, body in [("", b"ransom"), ("- --at p1", b"second"), (f"--version {old}", b"first")]:
        assert backup(f"get docs/note {options}").stdout == body, options
    assert b"delete marker" in backup("get docs/a/b/small", 3).stderr
    assert b"--recursive" in backup("get docs/a", 3).stderr
    backup("get docs -r", 2)
    for remote in ("http://store.invalid/docs/a", "s3:/docs/a", "S3://docs/a"):
        assert b"write s3://BUCKET/KEY" in backup(f"get docs/a {remote} -r", 2).stderr
        export = subprocess.run([KVFS, "recover", "--node", ".", "--to", remote], capture_output=True, check=False)
        assert export.returncode == 2 and b"takes a local directory" in export.stderr, export.stderr
        assert not Path(remote.split("/")[0]).exists()
    backup("get docs saved -r --at p1")
    assert files("saved") == PLAIN | {"parts": b"".join(PARTS)} and Path("saved/folder").is_dir()

    # A repeated command skips the equal files, and each file has the time of its object.
    Path("saved/a/b/small").unlink()
    again = values("get docs saved -r --at p1")
    assert (again["bytes"], again["equal"], again["left_out"]) == (len(b"small"), len(PLAIN), 0), again
    for row in values("ls docs/a/ --at p1"):
        written = datetime.fromisoformat(row["created_at"].replace("Z", "+00:00")).timestamp()
        assert abs(Path("saved", row["key"]).stat().st_mtime - written) < 0.002, row

    for options, code, body in [
        ("saved", 10, b"second"),
        ("saved/note", 10, b"second"),
        ("saved --force", 0, b"ransom"),
    ]:
        backup(f"get docs/note {options}", code)
        assert Path("saved/note").read_bytes() == body, options


def check_encryption():
    assert values("get secret locked -r", 10)["lost"] == 0 and not any(files("locked").values())
    assert b"--master-key-file" in backup("get secret/coded", 10, **SECRET).stderr
    backup("get secret opened -r --master-key-file master.key --client-key-file client.key")
    assert files("opened") == ENCRYPTED | {"parts": b"".join(PARTS), "client": b"of the client"}
    # The ETag of SSE-C says nothing about a file, so the contents are compared.
    backup("get secret/client opened --client-key-file client.key")
    Path("opened/client").write_bytes(b"OF THE CLIENT")
    backup("get secret/client opened --client-key-file client.key", 10)


def check_paths():
    os.mkdir("inside")
    os.symlink("..", "inside/link")
    os.symlink("../escaped", "inside/good")
    report = values("get paths/in inside -r --force", 10)
    assert (report["renamed"], report["left_out"]) == (3, 1), report
    assert Path("inside/%2E%2E/escaped").is_file() and Path(f"inside/%{os.getcwd()}/escaped").is_file()
    assert not Path("inside/good").is_symlink() and not os.path.lexists("escaped")

    # Only `c//d` is left out, because `c/%/d` needs the name that it would get.
    assert values("get paths/odd odd -r --force", 10)["left_out"] == 1
    paths = {"a/%/b": "a//b", "%/leading": "/leading", "both%": "both"}
    paths |= {key: key for key in ["table.1", "table/part", "both/in", "c/%/d"]}
    assert files("odd") == {path: ODD[key] for path, key in paths.items()}


def check_dates():
    """A date selects the last point before that day, and each command names the points of the day."""
    first = values("list")["points"][0]
    day = first["time"][:10]
    for command in ["ls --at", "ls --since", "get docs/note --at", "check --at"]:
        note = backup(f"{command} {day}", 3, TZ="UTC").stderr.decode()
        assert "the start of that day" in note and first["id"] in note, note
    assert b"start of that" not in backup(f"ls --at {first['time']}").stderr
    # A time without its seconds or milliseconds is before the point too, unless they are zero.
    for typed in (first["time"][:16], first["time"][:19]):
        if first["time"].removeprefix(typed).strip(":.0Z"):
            note = backup(f"ls --at {typed}", 3, TZ="UTC").stderr.decode()
            assert "means the start of that" in note and first["id"] in note, note


def check_damage():
    for pack in Path("target/packs").iterdir():
        content, offset = bytearray(pack.read_bytes()), 0
        # Each record begins with its length. Only the shards of large objects have 1 MiB or more.
        while offset < len(content) - 4:
            length = int.from_bytes(content[offset : offset + 4], "little")
            if length >= MIB:
                content[offset + 100] ^= 1
            offset += length + 20
        pack.write_bytes(content)
    assert values("get docs/a damaged -r --at p1", 11)["lost"] == 1
    assert files("damaged") == {"b/small": b"small"}
    Path("saved/a/coded").write_bytes(b"other")
    backup("get docs/a/coded saved/a/coded --force", 11)
    assert Path("saved/a/coded").read_bytes() == b"other"


os.mkdir("scratch")
os.environ["TMPDIR"] = os.path.abspath("scratch")
check_objects(write_target())
check_lists()
check_encryption()
check_paths()
check_dates()
check_damage()
assert os.listdir("scratch") == []
print("versions, folders, and multipart, coded and encrypted objects came back without a store")
