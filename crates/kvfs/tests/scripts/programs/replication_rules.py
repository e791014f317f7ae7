"""Sets up replication with each client, and to each kind of store. The arguments name the parts to run."""

import io
import json
import os
import subprocess
import sys
from pathlib import Path

import stores
from stores import KVFS, Store, compare, free_address, refusal, start_server, until


def server(name):
    address, secret = free_address(), f"the-secret-of-the-{name}"
    command = [KVFS, "server", "--address", address, "--cluster-addr", free_address(), "--data-dir", name]
    start_server(command, f"{name}.log", env=os.environ | {"KVFS_ROOT_USER": name, "KVFS_ROOT_PASSWORD": secret})
    return Store(f"http://{address}", name, secret).wait()


def run(*command, at=None, code=0, with_notes=False):
    """Runs a program with the key of a store, checks its exit code, and returns its output."""
    at = at or source
    more = {
        "AWS_ENDPOINT_URL": at.url,
        "AWS_REGION": at.region,
        "AWS_EC2_METADATA_DISABLED": "true",
        "CHECKPOINT_DISABLE": "1",
    }
    done = subprocess.run(command, env=at.variables() | at.as_own() | more, capture_output=True, text=True, check=False)
    assert done.returncode == code, f"{command}: exit code {done.returncode}, not {code}\n{done.stdout}{done.stderr}"
    return done.stdout + (done.stderr if code or with_notes else "")


def create(bucket, *sites):
    """Creates a bucket with versioning at the source and at these sites. The source gets an object."""
    for site in (source, *sites):
        site.s3.create_bucket(Bucket=bucket)
        site.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    source.s3.put_object(Bucket=bucket, Key="in/old", Body=b"from before the rule")


def add_target(bucket, site, key=None):
    Path("key").write_text(key or f"{site.key}:{site.secret}")
    run(KVFS, "target", "add", bucket, f"s3+{site.url}/{bucket}", "--key-file", "key")


def rules(bucket, *options):
    return json.loads(run(KVFS, "bucket", "replicate", bucket, "--output", "json", *options))["rules"]


def status(bucket, key):
    return source.s3.head_object(Bucket=bucket, Key=key).get("ReplicationStatus")


def keys(site, bucket):
    return [it["Key"] for it in site.s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def check_copies(bucket, site, has_versions=True):
    source.s3.put_object(Bucket=bucket, Key="in/new ü+%", Body=b"new", ContentType="a/b", Metadata={"a": "b"})
    rules(bucket, "--wait", "2m")
    assert compare(source, site, bucket, has_versions) >= 2
    until(lambda: status(bucket, "in/new ü+%") == "COMPLETED")


def commands():
    create("photos", target)
    add_target("photos", target, "wrong:key-of-the-target")
    rules("photos", "--to", "photos", "--prefix", "in/")
    assert "InvalidAccessKeyId" in until(lambda: rules("photos")[0]["problem"])
    assert "not caught up" in run(KVFS, "bucket", "replicate", "photos", "--wait", "0s", code=1)
    assert status("photos", "in/old") == "PENDING"

    add_target("photos", target, run(KVFS, "user", "add", "from-source", "--replicate", "photos", at=target))
    check_copies("photos", target)
    assert target.s3.head_object(Bucket="photos", Key="in/old")["ReplicationStatus"] == "REPLICA"
    assert rules("photos", "--to", "photos")[0]["prefix"] == "in/"
    assert "--off" in run(KVFS, "target", "remove", "photos", code=4)
    assert rules("photos", "--to", "photos", "--off") == []

    Path("store.toml").write_text('[buckets.photos]\nversions = true\nreplicate = [{ to = "photos" }]\n')
    assert "replication rules" in run(KVFS, "apply", "store.toml")
    assert "replication rules" not in run(KVFS, "apply", "store.toml")
    check_copies("photos", target)
    Path("store.toml").write_text("[buckets.photos]\nversions = false\nreplicate = []\n")
    run(KVFS, "apply", "store.toml")
    run(KVFS, "target", "remove", "photos")


def options():
    """The command keeps the options that it does not name, and reports what else it changes."""
    create("options", target)
    add_target("options", target)
    rule = {"Status": "Enabled", "Filter": {"Prefix": "in/"}, "DeleteMarkerReplication": {"Status": "Disabled"}}
    wanted = {"Role": "unused", "Rules": [rule | {"Destination": {"Bucket": "arn:aws:s3:::options"}}]}
    source.s3.put_bucket_replication(Bucket="options", ReplicationConfiguration=wanted)

    def replicate(*more):
        return run(KVFS, "bucket", "replicate", "options", "--to", "options", "--wait", "2m", *more, with_notes=True)

    assert "delete markers are not sent" in replicate()
    source.s3.delete_object(Bucket="options", Key="in/old")
    for key in ("mail/a", "private/a"):
        source.s3.put_object(Bucket="options", Key=key)
    output = replicate("--prefix", "in/", "--prefix", "mail/", "--delete-versions")
    assert "options/in/*, options/mail/* to options" in output and "note:" not in output, output
    assert keys(target, "options") == ["in/old", "mail/a"]

    assert "note:" not in replicate("--resync")
    assert "note:" not in replicate() and rules("options")[0]["deletes_versions"], "waiting changes no rule"
    changed = run(KVFS, "bucket", "replicate", "options", "--to", "options", with_notes=True)
    assert "deletes of versions are no longer sent" in changed
    assert [(it["prefixes"], it["deletes_versions"]) for it in rules("options")] == [(["in/", "mail/"], False)]
    assert "options/in/* is no longer replicated" in replicate("--prefix", "mail/")

    folders = ", ".join(f'{{ to = "options", prefix = "{prefix}" }}' for prefix in ("in/", "mail/"))
    Path("store.toml").write_text(f"[buckets.options]\nversions = true\nreplicate = [{folders}]\n")
    run(KVFS, "apply", "store.toml")
    assert [(it["prefixes"], it["skips_markers"]) for it in rules("options")] == [(["in/", "mail/"], True)]
    assert rules("options", "--to", "options", "--off") == []


def aws():
    create("aws", target)
    add_target("aws", target)
    rule = {
        "ID": "all",
        "Status": "Enabled",
        "Priority": 1,
        "Filter": {"Prefix": "in/"},
        "DeleteMarkerReplication": {"Status": "Enabled"},
    }
    wanted = {"Role": "unused", "Rules": [rule | {"Destination": {"Bucket": "arn:aws:s3:::aws"}}]}
    command = ["aws", "--endpoint-url", source.url, "s3api"]
    run(*command, "put-bucket-replication", "--bucket", "aws", "--replication-configuration", json.dumps(wanted))
    assert json.loads(run(*command, "get-bucket-replication", "--bucket", "aws"))["ReplicationConfiguration"] == wanted
    check_copies("aws", target)
    run(*command, "delete-bucket-replication", "--bucket", "aws")
    assert rules("aws") == []


def mc():
    create("by-mc", target)
    create("second", target)
    ours, theirs = (it.url.replace("//", f"//{it.key}:{it.secret}@") for it in (source, target))
    os.environ.update(MC_HOST_a=ours, MC_CONFIG_DIR="mc")
    add = ["mc", "replicate", "add", "a/by-mc", "--remote-bucket"]
    assert "--sync" in run(*add, f"{theirs}/by-mc", "--sync", code=1)
    assert "SignatureDoesNotMatch" in run(*add, theirs.replace("@", "-mistyped@") + "/by-mc", code=1)
    run(*add, f"{theirs}/by-mc", "--id", "one")
    check_copies("by-mc", target)
    assert target.url.removeprefix("http://") + "/by-mc" in run("mc", "replicate", "ls", "a/by-mc")
    arn = source.s3.get_bucket_replication(Bucket="by-mc")["ReplicationConfiguration"]["Rules"][0]["Destination"][
        "Bucket"
    ]
    run("mc", "replicate", "resync", "start", "a/by-mc", "--remote-bucket", arn)
    run("mc", "replicate", "update", "a/by-mc", "--id", "one", "--state", "disable")
    assert rules("by-mc")[0]["problem"] == "the rule is disabled"

    run(
        *add,
        f"{theirs}/second",
        "--priority",
        "2",
        "--replicate",
        "delete-marker,existing-objects",
        "--bandwidth",
        "800Mi",
    )
    assert "at most" in run(KVFS, "target", "list")
    run("mc", "replicate", "rm", "a/by-mc", "--id", "one")
    assert [it["deletes_versions"] for it in rules("by-mc")] == [False]
    run("mc", "replicate", "rm", "a/by-mc", "--all", "--force")
    assert rules("by-mc") == []


def mc_folders():
    """`mc` replicates two folders to one bucket, and shows their state. A refused command changes nothing."""
    create("folders", target)
    ours, theirs = (it.url.replace("//", f"//{it.key}:{it.secret}@") for it in (source, target))
    os.environ.update(MC_HOST_a=ours, MC_CONFIG_DIR="mc")

    def add(folder, remote, priority, code=0):
        options = ["--remote-bucket", remote, "--id", folder, "--priority", priority, "--replicate", "delete"]
        return run("mc", "replicate", "add", f"a/folders/{folder}/", *options, code=code)

    def mc_status():
        return json.loads(run("mc", "replicate", "status", "a/folders", "--json"))

    assert "existing-objects" in add("in", f"{theirs}/folders", "1", code=1)
    add("mail", f"{theirs}/folders", "1")
    add("scans", f"{theirs}/folders", "2")

    assert "SignatureDoesNotMatch" in add("third", theirs.replace("@", "-mistyped@") + "/folders", "3", code=1)
    # This key is valid, but the priority is taken. So the command fails after it has sent the key.
    other = run(KVFS, "user", "add", "second-key", "--replicate", "folders", at=target).strip()
    add("third", target.url.replace("//", f"//{other}@") + "/folders", "2", code=1)
    assert [it["credentials"]["accessKey"] for it in mc_status()["remoteTargets"]] == [target.key]

    for key in ("mail/a", "private/a", "scans/a"):
        source.s3.put_object(Bucket="folders", Key=key)
    rules("folders", "--wait", "2m")
    assert keys(target, "folders") == ["mail/a", "scans/a"]
    shown = run("mc", "replicate", "status", "a/folders")
    assert "online" in shown and "2 objects" in shown, shown
    assert "Completed" in run("mc", "replicate", "resync", "status", "a/folders")

    run(KVFS, "bucket", "quota", "folders", "--objects", "2", at=target)
    source.s3.put_object(Bucket="folders", Key="mail/refused")
    until(lambda: mc_status()["replicationstats"]["currStats"]["failed"]["totals"]["count"] == 1)
    assert json.loads(run("mc", "replicate", "backlog", "a/folders", "--json"))["object"] == "mail/refused"

    run("mc", "replicate", "rm", "a/folders", "--id", "mail")
    assert [it["prefixes"] for it in rules("folders")] == [["scans/"]]

    # An update is not refused for a target that cannot be used, so its problem shows in the status.
    mistyped = theirs.replace("@", "-mistyped@") + "/folders"
    run(
        "mc",
        "replicate",
        "update",
        "a/folders",
        "--id",
        "scans",
        "--remote-bucket",
        mistyped,
        "--replicate",
        "existing-objects,metadata-sync",
    )
    until(lambda: "offline" in run("mc", "replicate", "status", "a/folders"))

    def backlog() -> set[str]:
        lines = run("mc", "replicate", "backlog", "a/waiting", "--json").splitlines()
        return {json.loads(line)["object"] for line in lines}

    # The backlog has the objects that wait for a target, although none of them has failed.
    create("waiting", target)
    add_target("waiting", target)
    rules("waiting", "--to", "waiting", "--prefix", "in/", "--wait", "2m")
    add_target("waiting", target, key=f"{target.key}:a-mistyped-secret")
    until(lambda: "offline" in run("mc", "replicate", "status", "a/waiting"))
    for key in ("in/a", "in/b", "private/a"):
        source.s3.put_object(Bucket="waiting", Key=key)
    assert backlog() == {"in/a", "in/b"}, backlog()
    # A resync waits for the target too, and also concerns the object that was already copied.
    run(KVFS, "bucket", "replicate", "waiting", "--resync")
    assert backlog() == {"in/a", "in/b", "in/old"}, backlog()


def tofu():
    create("tofu", target)
    add_target("tofu", target)
    provider = dict.fromkeys(
        ["s3_use_path_style", "skip_credentials_validation", "skip_metadata_api_check", "skip_requesting_account_id"],
        True,
    )
    provider["endpoints"] = dict.fromkeys(["s3", "s3control", "iam", "sts"], source.url)
    rule = {"id": "all", "status": "Enabled", "filter": {}, "delete_marker_replication": {"status": "Enabled"}}
    rule["destination"] = {"bucket": "arn:aws:s3:::tofu", "storage_class": "STANDARD"}
    resource = {"bucket": "tofu", "role": "arn:aws:iam::000000000000:role/unused", "rule": rule}
    Path("main.tf.json").write_text(
        json.dumps(
            {"provider": {"aws": provider}, "resource": {"aws_s3_bucket_replication_configuration": {"rule": resource}}}
        )
    )
    # Without this override, each command would hash the provider, which has more than a gigabyte.
    plugin = next(Path(os.environ["TOFU_PLUGINS"]).rglob("terraform-provider-aws*"))
    Path("tofurc").write_text(
        f'provider_installation {{\n dev_overrides {{\n "hashicorp/aws" = "{plugin.parent}"\n }}\n}}\n'
    )
    os.environ["TF_CLI_CONFIG_FILE"] = "tofurc"
    run("tofu", "apply", "-auto-approve", "-no-color")
    run("tofu", "plan", "-detailed-exitcode", "-no-color")
    check_copies("tofu", target)
    run("tofu", "destroy", "-auto-approve", "-no-color")
    assert rules("tofu") == []


def other_store(bucket, site, keeps_deleted):
    add_target(bucket, site)
    rules(bucket, "--to", bucket)
    source.s3.upload_fileobj(io.BytesIO(os.urandom(9 << 20)), bucket, "in/parts")
    source.s3.put_object(Bucket=bucket, Key="empty")
    check_copies(bucket, site, has_versions=False)
    source.s3.delete_object(Bucket=bucket, Key="in/old")
    rules(bucket, "--wait", "2m")
    assert refusal(site.s3.get_object, Bucket=bucket, Key="in/old") == (None if keeps_deleted else "NoSuchKey")

    # Neither store has server-side encryption here, so it must not get this object.
    source.s3.put_object(Bucket=bucket, Key="secret", Body=b"secret", ServerSideEncryption="AES256")
    until(lambda: status(bucket, "secret") == "FAILED")
    assert "encrypt" in rules(bucket)[0]["failures"][0]["reason"]
    assert refusal(site.s3.get_object, Bucket=bucket, Key="secret") == "NoSuchKey"


def minio():
    with stores.minio() as site:
        create("to-minio", site)
        other_store("to-minio", site, keeps_deleted=False)


def garage():
    with stores.garage() as site:
        create("garage")
        site.s3.create_bucket(Bucket="garage")
        other_store("garage", site, keeps_deleted=True)


source, target = server("source"), server("target")
for part in sys.argv[1:]:
    {it.__name__: it for it in (commands, options, aws, mc, mc_folders, tofu, minio, garage)}[part]()
    print(f"{part}: passed", flush=True)
