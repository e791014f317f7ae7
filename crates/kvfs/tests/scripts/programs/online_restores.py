"""A rollback and a restore on new machines each take two commands. The argument is the number of servers."""

import sys

import offsite_properties as properties
from offsite_server import NEW_SECRET, SECRET, Server, prepare_directory
from receiver import Receiver
from stores import refusal, until

COUNT = int(sys.argv[1])


def start(names, **settings):
    """Starts servers that all have the same addresses in KVFS_JOIN."""
    site = [Server(name, 2, **settings) for name in names[:COUNT]]
    for server in site:
        if COUNT > 1:
            server.settings |= dict(KVFS_JOIN=",".join(other.place.cluster for other in site), KVFS_REDUNDANCY="4+2")
        server.start()
    return site


def recover(server, flags, code=0, secret=SECRET):
    return server.run(f"cluster recover --from ../target {flags}", code, KVFS_CLUSTER_SECRET=secret)


def restore_with_two_commands(site, flags, expected):
    """Returns the plan."""
    restored = recover(site[-1], flags)
    assert restored["outcome"] == "restored" and not restored["has_lost_objects"], restored
    assert sorted(restored["plan"]["servers"]) == [server.name for server in site], restored
    resumed = site[0].run("cluster resume")
    assert resumed["rules_resumed"] and resumed["hold_released"], resumed

    for server in site:
        server.ready()
    for key in restored["plan"]["disabled_keys"]:
        site[0].run(f"keys enable {key}")
    properties.compare(site[0], expected)
    for server in site:
        assert refusal(server.store().s3.head_object, Bucket="later", Key="after") == "404"
    status = site[0].run("status")
    assert not status.get("hold_deletes"), status
    assert not site[0].warnings() & {"fill-needed", "rules-paused"}
    return restored["plan"]


def check_refusals(server, point):
    assert recover(server, f"--at {point} --force", 4)["outcome"] == "refused"
    assert recover(server, f"--at {point} --rollback --dry-run")["outcome"] == "planned"
    assert "mistyped" in str(recover(server, f"--at {point} --rollback --force", 4, NEW_SECRET))
    assert "in this terminal" in str(server.run("cluster recover --from ../target --dry-run", 2))
    server.store().s3.head_object(Bucket="later", Key="after")


def check_repetition(server, flags):
    s3 = server.store().s3
    s3.put_object(Bucket="later", Key="kept", Body=b"after the restore")
    repeated = recover(server, flags)
    assert repeated["outcome"] == "already-restored" and "--rollback" in repeated["new_rollback"], repeated
    s3.head_object(Bucket="later", Key="kept")


def until_waiting(server):
    until(lambda: server.send("GET", "/healthz")[0] == 200)
    assert server.send("GET", "/readyz")[0] == 503
    assert server.send("PUT", "/too-early", token="root")[0] == 503


prepare_directory()
receiver = Receiver()
site = [server.ready() for server in start("abc")]
first = site[0]
properties.create(first, receiver.url, (5 << 20) + 1)
properties.create_later(first)
expected = properties.observe(first)
first.add()
first.pull()
point = first.backup("list ../target")["points"][-1]["id"]

properties.destroy(first)
first.store().s3.put_object(Bucket="later", Key="after", Body=b"after the restore point")
first.run("gc --apply")
first.pull(more="--keep 1d")
check_refusals(first, point)
plan = restore_with_two_commands(site, f"--at {point} --rollback", expected)
assert plan["is_rollback"] and "later/after" in plan["later_names"] and "ann-key" in plan["disabled_keys"], plan
check_repetition(first, f"--at {point} --rollback")

for server in site:
    server.destroy()
site = start("xyz", KVFS_AWAIT_RESTORE="true")
for server in site:
    until_waiting(server)
assert not restore_with_two_commands(site, f"--at {point}", expected)["is_rollback"]
check_repetition(site[0], f"--at {point}")
print(f"{len(expected)} properties came back on {COUNT} servers, after a rollback and on new machines")
