"""An old state of the metadata lets nobody back in, and makes no client delete its copies. The argument names the case."""

import shutil
import signal
import sys
import tomllib
from pathlib import Path
from time import sleep

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from offsite_server import SECRET, Server, prepare_directory
from stores import until

PASSWORD = "the-first-password"
USERS = ["disabled", "removed", "replaced", "suspended", "kept"]
REVOKED_KEYS = ["disabled-key", "partner-key", "removed-key", "replaced-key"]


def client(service, key, secret=PASSWORD, token=None):
    config = Config(region_name="us-east-1", retries={"total_max_attempts": 1})
    credentials = dict(aws_access_key_id=key, aws_secret_access_key=secret, aws_session_token=token)
    return boto3.client(service, endpoint_url=f"http://{server.place.s3}", config=config, **credentials)


def status_of(call, **arguments):
    try:
        return call(**arguments)["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def reads(*key):
    return status_of(client("s3", *key).get_object, Bucket="docs", Key="old")


def set_up():
    server.start().ready().store().s3.create_bucket(Bucket="docs")
    server.store().s3.put_object(Bucket="docs", Key="old", Body=b"old")
    for name in USERS:
        server.run(f"user add {name} --read docs --id {name}-key --secret-env PASSWORD", PASSWORD=PASSWORD)
    server.run("keys create partner --id partner-key --secret-env PASSWORD", PASSWORD=PASSWORD)
    until(lambda: all(reads(f"{name}-key") == 200 for name in USERS))


def revoke():
    """Does what the owner and the intruder do after the restore point. Returns the credentials of an ended session."""
    session = client("sts", "kept-key").get_session_token()["Credentials"]
    session = session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"]
    assert reads(*session) == 200
    for line in [
        "keys disable disabled-key",
        "user remove removed",
        "user add replaced --id replaced-key --secret-env PASSWORD",
        "user disable suspended",
        "keys remove partner-key",
        "user revoke kept",
        "keys create intruder --id intruder-key --secret-env PASSWORD",
        "keys disable root",
    ]:
        server.run(line, PASSWORD="the-second-password")
    return session


def check_revocations(report, session):
    server.ready()
    until(lambda: reads("root", "8 bytes!") == reads("kept-key") == 200)
    for key in [*REVOKED_KEYS, "suspended-key"]:
        assert reads(key) == 403, f"{key} works again"
    assert status_of(client("s3", "partner-key").list_buckets) == 403
    assert reads(*session) in (400, 403), "the session works again"
    assert status_of(client("s3", "intruder-key", "the-second-password").list_buckets) == 403
    assert sorted(report["disabled_keys"]) == REVOKED_KEYS, report

    # The commands on the server still work, and let the owner take a revocation back.
    server.run("keys enable removed-key")
    server.run("user enable suspended")
    until(lambda: reads("removed-key") == reads("suspended-key") == 200)
    assert status_of(client("sts", "kept-key").get_session_token) == 200


def running_store():
    server.add()
    server.pull()
    session = revoke()
    plan = server.run("cluster recover --from ../target --rollback", KVFS_CLUSTER_SECRET=SECRET)["plan"]
    check_revocations(plan, session)
    assert plan["returning_keys"] == ["root"], plan
    server.run("cluster resume")


def other_keys():
    """Rolls back to the first of two points, and then to the second."""

    def roll_back(point):
        line = f"cluster recover --from ../target --rollback --at {point['id']}"
        plan = server.run(line, KVFS_CLUSTER_SECRET=SECRET)["plan"]
        server.ready()
        return plan

    leaked = Path(server.name, "leaked.toml")
    shutil.copy(Path(server.name, "kvfs-data/client.toml"), leaked)
    server.add()
    server.add("stolen")
    server.pull()
    for name in ("later", "later-suspended"):
        server.run(f"user add {name} --read docs --id {name}-key --secret-env PASSWORD", PASSWORD=PASSWORD)
    server.pull(more="--keep 1d")
    first, second = server.backup("list ../target")["points"]

    server.run("user disable later-suspended")
    server.run("backup remove stolen")
    server.run("urlkey rotate")
    server.run(f"urlkey remove {tomllib.loads(leaked.read_text())['kid']}")
    roll_back(first)
    server.run("stat docs/old")
    server.run("stat docs/old --client leaked.toml", 4)
    server.pull("../stolen", "stolen", code=4)

    assert roll_back(second)["disabled_keys"] == ["later-suspended-key"]
    until(lambda: reads("later-key") == 200)


def crashed_store():
    """The revocations are only in the log, and the root key was replaced by one that was then removed."""
    server.add()
    server.pull()
    revoke()
    server.stop()
    server.settings["KVFS_ROOT_USER"] = "new-root"
    server.start().ready().run("keys disable kept-key")
    server.run("keys remove new-root")
    server.kill()
    report = server.start().recover("../target --rollback")["plan"]
    until(lambda: reads("new-root", "8 bytes!") == 200)
    assert reads("root", "8 bytes!") == reads("kept-key") == reads("suspended-key") == 403
    assert sorted(report["disabled_keys"]) == sorted([*REVOKED_KEYS, "kept-key"]), report


def backup_file_and_entry():
    def restore_file(code=0, **variables):
        return server.run("meta restore --from file --data-dir kvfs-data/meta --force", code, **variables)

    def later_entries():
        backups = server.run("meta history")["on_nodes"]["history"]
        return [backup["index"] for backup in backups if backup["index"] >= first_index and backup["nodes"]]

    # A restored store writes a full backup to its disks at once.
    server.run("meta backup --out file")
    server.stop()
    first_index = restore_file()["index"]
    server.start().ready().run("meta release-hold --force")
    until(later_entries)
    entry = later_entries()[0]
    session = revoke()
    check_revocations(server.run(f"cluster recover --entry {entry} --force")["plan"], session)

    server.run("user disable suspended")
    server.run("keys disable removed-key")
    server.run("keys disable root")
    server.stop()
    assert "KVFS_CLUSTER_SECRET" in restore_file(code=1)
    report = restore_file(KVFS_CLUSTER_SECRET=SECRET)
    server.start()
    check_revocations(report, session)


def outdated_store():
    home = Path(server.name, "kvfs-data")
    server.process.send_signal(signal.SIGSTOP)
    shutil.copytree(home, "snapshot")
    server.process.send_signal(signal.SIGCONT)
    server.store().s3.put_object(Bucket="docs", Key="new", Body=b"new")
    server.run("user remove removed")
    server.run("sync s3://docs copy")
    # waits: the disks get a new regression counter every ten seconds, and nothing shows when.
    sleep(25)
    server.stop()
    shutil.rmtree(home)
    shutil.copytree("snapshot", home)
    server.start().until("it notices the snapshot", lambda status: status.get("outdated"), "status")
    until(lambda: status_of(client("s3", "root", "8 bytes!").head_object, Bucket="docs", Key="new") == 503)

    variables = server.run("keys env")
    built_in = variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"]
    for key in [built_in, ("kept-key",), ("root", "8 bytes!")]:
        s3 = client("s3", *key)
        assert status_of(s3.list_objects_v2, Bucket="docs") == status_of(s3.list_buckets) == 503, key
        assert status_of(s3.list_object_versions, Bucket="docs") == 503, key
    assert reads("removed-key") == status_of(client("iam", "root", "8 bytes!").list_users) == 503
    assert "outdated" in server.run("sync s3://docs copy --delete --yes", 5)
    assert Path(server.name, "copy/new").exists()
    Path("laptop").mkdir()
    remote = dict(KVFS_ENDPOINT=server.store().url, KVFS_ACCESS_KEY_ID="root", KVFS_SECRET_ACCESS_KEY="8 bytes!")
    for line in ["meta backup --out stolen.kvfs", "keys create intruder"]:
        assert "outdated" in server.run(line, 5, "laptop", **remote), line
    assert server.run("status", 0, "laptop", **remote)["outdated"]

    # The rescue of the manual works on the server, and the recovery ends the problem.
    assert reads(*built_in) == 200
    for line in ["ls", "ls docs", "ls docs --versions", "user list", "keys list"]:
        assert server.run(line), line
    server.run("cp -r s3://docs/ saved")
    assert Path(server.name, "saved/old").read_text() == "old"
    server.run("cluster recover")
    server.ready()
    until(lambda: status_of(client("s3", "kept-key").list_objects_v2, Bucket="docs") == 200)
    server.has({"old": b"old", "new": b"new"})
    assert reads("removed-key") == 403


def last_copies():
    """Both commands for a new disk refuse to give up the only copies."""
    server.stop()
    shutil.rmtree(Path(server.disks[0], "kvfs"))
    server.start().until("it sees the empty disk", lambda status: status["nodes"][0].get("directory"), "status")
    address = server.run("status")["nodes"][0]["addr"]
    for command in ("node", "disk"):
        assert "last copies" in server.run(f"{command} replace {address}", 4)
    server.run(f"node replace {address} --force")


prepare_directory()
server = Server("a")
set_up()
globals()[sys.argv[1]]()
