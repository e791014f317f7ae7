"""Rolls one of two sites back after ransomware, twice: its operator first keeps the rollback, and then catches up.

With `online`, the other site is off during the second rollback, and a drill on another machine follows. With `rebuilt`,
the site is restored on a new machine from its newest point, and fails back with and without a resync. With `waiting`,
nothing is restored, and the operator only waits for a rule.
"""

import json
import os
import select
import socket
import subprocess
import sys
from datetime import datetime, timezone
from pathlib import Path
from time import sleep

from machines import ROOT, Machine
from stores import KVFS, until


def site(name, **settings):
    usual = dict(ROOT, KVFS_CLUSTER_SECRET=f"the-cluster-secret-of-site-{name}", KVFS_BUCKETS="docs")
    return Machine(name, 1, **usual | settings).start()


def kvfs(machine, line, code=0):
    """Runs a command on a server, with the secret of its store."""
    variables = os.environ | {"KVFS_CLUSTER_SECRET": machine.settings["KVFS_CLUSTER_SECRET"]}
    done = subprocess.run(
        [KVFS, *line.split()],
        cwd=machine.name,
        env=variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == code, (
        f"{machine.name}: kvfs {line}: {done.returncode} {done.stdout}{done.stderr}\n{machine.log()[-3000:]}"
    )
    return done


def put(machine, key, body):
    machine.store().s3.put_object(Bucket="docs", Key=key, Body=body)
    kvfs(machine, "bucket replicate docs --wait 2m")


def objects(machine):
    s3 = machine.store().s3
    keys = [listed["Key"] for listed in s3.list_objects_v2(Bucket="docs").get("Contents", [])]
    return {key: s3.get_object(Bucket="docs", Key=key)["Body"].read() for key in keys}


def back_up():
    kvfs(a, f"backup run ../target --from http://{a.place.s3} --key ../target.key --once")


def back_up_and_attack():
    back_up()
    put(a, "report", b"bad")
    put(a, "ransom", b"pay")


def check_choices():
    def attack_and_roll_back(point):
        back_up_and_attack()
        kvfs(a, f"cluster recover --from ../target --at {point} --rollback")
        a.ready().until(
            "the status names the choice", lambda status: "--keep-rollback" in str(status["warnings"]), "status"
        )

        # This change makes site B contact site A at once.
        b.store().s3.put_object(Bucket="docs", Key="of-b", Body=b"new")
        until(lambda: "was rolled back" in kvfs(b, "bucket replicate docs").stdout)
        assert objects(a)["report"] == b"good"

    attack_and_roll_back("p1")
    assert a.kvfs("cluster", "resume", "--keep-rollback")["rollback"] == "keep"
    assert "rollback  2 keys" in kvfs(a, "bucket replicate docs --wait 2m").stdout
    assert objects(b)["report"] == b"good"
    assert "2 rolled back" in kvfs(a, "bucket replicate").stdout
    kvfs(b, "bucket replicate docs --wait 2m")
    assert objects(a) == objects(b) == {"report": b"good", "of-b": b"new"}

    attack_and_roll_back("p2")
    assert "--keep-rollback" in kvfs(a, "cluster resume", 4).stderr
    assert "was rolled back" in kvfs(b, "bucket replicate docs --resync --wait 2s", 1).stdout
    assert objects(a)["report"] == b"good"
    kvfs(a, "cluster resume --catch-up")
    kvfs(b, "bucket replicate docs --wait 2m")
    assert objects(a) == objects(b) == {"report": b"bad", "ransom": b"pay", "of-b": b"new"}


def check_online():
    back_up_and_attack()
    kvfs(a, "cluster recover --from ../target --rollback")
    refused = kvfs(a.ready(), "cluster resume --force", 4).stderr
    assert "--catch-up" in refused and "--keep-rollback" in refused, refused
    status = a.kvfs("status")
    assert status["hold_deletes"] and "rules-paused" in str(status["warnings"]), status
    kvfs(b, "bucket replicate --to other --resync --wait 2s", 1)
    assert objects(a) == {"report": b"good"} and objects(b)["report"] == b"bad"

    assert a.kvfs("cluster", "resume", "--keep-rollback")["rollback"] == "keep"
    kvfs(a, "bucket replicate docs --wait 2m")
    assert objects(a) == objects(b) == {"report": b"good"}

    # Site B is off, so it cannot follow the rollback, and the operator gives the rollback up.
    back_up_and_attack()
    b.stop()
    # The same command as before changes nothing, and prints the command for a second rollback.
    repeated = kvfs(a, "cluster recover --from ../target --rollback").stdout
    kvfs(a, repeated.split("to roll it back again, run: kvfs ")[1].splitlines()[0])
    assert a.ready().kvfs("cluster", "resume", "--keep-rollback")["rollback"] == "keep"
    assert a.kvfs("cluster", "resume", "--catch-up")["rollback"] == "catch-up"
    assert a.kvfs("cluster", "resume", "--catch-up")["rollback"] is None, "no rollback is left"
    b.start().ready()
    for machine in (a, b):
        kvfs(machine, "bucket replicate docs --wait 2m")
    until(lambda: objects(a) == objects(b) == {"report": b"bad", "ransom": b"pay"})


def rebuild():
    """Restores the newest point of site A on an empty machine, and returns its time once site B has found the pause."""
    a.destroy()
    a.settings["KVFS_AWAIT_RESTORE"] = "true"
    a.start()
    until(Path("a/kvfs-data/client.toml").exists)
    point = json.loads(kvfs(a, "cluster recover --from ../target --output json").stdout)["point"]
    a.ready().until("it names the choice", lambda status: "--keep-rollback" in str(status["warnings"]), "status")
    kvfs(b, "bucket replicate docs --wait 0s", code=1)
    b.until("it names the pause", lambda status: "kvfs cluster resume" in str(status["health"]["sites"]), "status")
    return datetime.fromtimestamp(point["time_ms"] / 1000, timezone.utc).isoformat(timespec="milliseconds")


def check_keeping_the_newest_point():
    put(a, "shared", b"good")
    back_up_and_attack()
    # waits: `kvfs restore` compares the times of versions in whole seconds.
    sleep(1)
    put(b, "shared", b"bad at b")
    put(a, "shared", b"bad at a")
    time = rebuild()
    good = {"report": b"good", "shared": b"good"}
    assert objects(a) == good
    assert a.kvfs("cluster", "resume", "--keep-rollback")["rollback"] == "keep"

    # The advice for the spared key does not bring back the version that was rolled back.
    advice = kvfs(a, "bucket replicate docs --wait 2m").stdout.split("spared")[1].split("`")[1]
    kvfs(b, advice.removeprefix("kvfs ").replace("BUCKET/KEY", "docs/shared").replace("TIME", time))
    kvfs(b, "bucket replicate docs --wait 2m")
    assert objects(a) == objects(b) == good


def check_failbacks():
    resync = (b, "bucket replicate docs --to other --resync")
    for name, steps in {
        "resync first": [resync, (a, "cluster resume")],
        "resync last": [(a, "cluster resume --catch-up"), resync],
        "plain": [(a, "cluster resume")],
    }.items():
        back_up()
        put(b, name, b"later")
        rebuild()
        assert name not in objects(a)
        for machine, line in steps:
            kvfs(machine, line)
        for machine in (b, a):
            kvfs(machine, "bucket replicate docs --wait 2m")
        assert objects(a) == objects(b) and name in objects(a)


def check_site_that_only_receives():
    kvfs(a, "bucket replicate docs --to other --off")
    back_up()
    rebuild()
    assert "would catch up: docs" in kvfs(a, "cluster resume --keep-rollback", 4).stderr
    assert "rules-paused" in str(a.kvfs("status")["warnings"])
    assert "would catch up: docs" in kvfs(a, "cluster resume --keep-rollback --force").stderr


def check_waiting():
    s3 = a.store().s3

    def rules():
        return s3.get_bucket_replication(Bucket="docs")["ReplicationConfiguration"]

    kvfs(a, "bucket replicate docs --to other --delete-versions")
    assert ", and deletes of versions" in kvfs(a, "bucket replicate docs --to other --wait 2m").stdout

    disabled = rules()
    disabled["Rules"][0]["Status"] = "Disabled"
    s3.put_bucket_replication(Bucket="docs", ReplicationConfiguration=disabled)
    for options in ("", "--delete-versions", "--prefix re"):
        assert "disabled" in kvfs(a, f"bucket replicate docs --to other --wait 1s {options}", 1).stdout
        assert [rule["Status"] for rule in rules()["Rules"]] == ["Disabled"], options
    kvfs(a, "bucket replicate docs --to other")
    kvfs(a, "bucket replicate docs --to other --wait 2m")


def check_drill():
    """A socket takes the place of site B, and shows whether the restored store connects to it."""
    a.kill()
    b.kill()
    host, port = b.place.s3.split(":")
    with socket.create_server((host, int(port))) as listener:
        drill = site("drill", KVFS_CLUSTER_SECRET=a.settings["KVFS_CLUSTER_SECRET"], KVFS_AWAIT_RESTORE="true")
        until(Path("drill/kvfs-data/client.toml").exists)
        kvfs(drill, "cluster recover --from ../target")
        drill.ready().store().s3.put_object(Bucket="docs", Key="report", Body=b"of the drill")
        drill.until("the change waits", lambda status: status["readers"][0]["lag_seconds"] >= 4, "status")
        assert not select.select([listener], [], [], 0)[0], "the drill has connected to the other site"

        # This shows that the socket would have noticed a connection.
        kvfs(drill, "cluster resume")
        until(lambda: select.select([listener], [], [], 0)[0])


a, b = site("a"), site("b")
for machine in (a, b):
    kvfs(machine.ready(), "bucket versions docs on")
for source, target in ((a, b), (b, a)):
    Path("key").write_text(kvfs(target, f"user add from-{source.name} --replicate docs").stdout)
    kvfs(source, f"target add other s3+http://{target.place.s3}/docs --key-file ../key")
    kvfs(source, "bucket replicate docs --to other")
Path("target.key").write_text(kvfs(a, "backup add target").stdout)
put(a, "report", b"good")

if "online" in sys.argv:
    check_online()
    check_drill()
elif "waiting" in sys.argv:
    check_waiting()
elif "rebuilt" in sys.argv:
    check_keeping_the_newest_point()
    check_failbacks()
    check_site_that_only_receives()
else:
    check_choices()
