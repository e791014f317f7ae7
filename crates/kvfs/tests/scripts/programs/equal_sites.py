"""Makes two sites equal with one file of `kvfs apply`, and checks them with `kvfs compare` and `kvfs status`.

With the argument `released`, the second site runs the last release.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

from stores import KVFS, Store, free_address, refusal, start_server, until

PROGRAM_OF_B = os.environ["KVFS_LAST_RELEASE_BIN"] if "released" in sys.argv else KVFS
SECRETS = {
    "APP": "secret-of-the-app",
    "A_TO_B": "secret-from-a-to-b",
    "B_TO_A": "secret-from-b-to-a",
    "OTHER": "secret-of-an-account",
}
HIDDEN = [*SECRETS.values(), "secret-of-root", "secret-in-a-file", "secret-of-the-cdn", "secret-of-the-hook"]


def run(line, code=0, **variables):
    """Runs a command, checks its exit code and that it prints no secret, and returns both its outputs."""
    # The file is applied to each site with the program of its own release.
    program = PROGRAM_OF_B if line.startswith("apply") and "--store b" in line else KVFS
    done = subprocess.run(
        [program, *line.split()], env=os.environ | SECRETS | variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == code, f"{line}: exit code {done.returncode}, not {code}\n{done.stdout}{done.stderr}"
    assert not any(secret in done.stdout + done.stderr for secret in HIDDEN), f"{line}: {done.stdout}{done.stderr}"
    return done.stdout, done.stderr


def result(line, code=0, **variables):
    return json.loads(run(f"{line} --output json", code, **variables)[0])


def says(line, *parts, code=0):
    output = "".join(run(line, code))
    assert all(part in output for part in parts), f"{line}: expected {parts} in\n{output}"
    return output


def start(name, program):
    address, secret = free_address(), f"secret-of-root-{name}"
    command = [program, "server", "--address", address, "--cluster-addr", free_address(), "--data-dir", name]
    start_server(
        command, f"{name}.log", env=os.environ | {"KVFS_ROOT_USER": f"root-{name}", "KVFS_ROOT_PASSWORD": secret}
    )
    return Store(f"http://{address}", f"root-{name}", secret)


def sign_in(name, site, key, secret):
    run(f"login --store {name} {site.url} --id {key} --secret-env SECRET", SECRET=secret)


def apply(site, text, flags="", **variables):
    # As Windows PowerShell saves it.
    Path("sites.toml").write_text(text, encoding="utf-16", newline="\r\n")
    return result(f"apply sites.toml --store {site} {flags}", **variables)["changes"]


def refuses(text, *parts, code=1):
    Path("wrong.toml").write_text(text)
    says("apply wrong.toml --store a --dry-run", *parts, code=code)


def wait_for_rules():
    for site in "a", "b":
        run(f"bucket replicate --store {site} --wait 2m")


def unprotected():
    """Returns the reason for each unprotected bucket, once the rules have done their work."""
    wait_for_rules()
    return {it["bucket"]: it["reason"] for it in result("compare a b")["unprotected"]}


def differences(code=10):
    return {(it["kind"], it["name"], it["setting"]) for it in result("compare a b", code)["differences"]}


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": list(statements)})


def write_documents():
    """Saves the files beside the description, each as another tool or editor does."""
    cors = [{"AllowedOrigins": ["https://*.example.org"], "AllowedMethods": ["GET"], "MaxAgeSeconds": 60}]
    Path("cors.json").write_text(json.dumps({"CORSRules": cors}, indent=4), encoding="utf-8-sig", newline="\r\n")
    tagged = {"And": {"Prefix": "a&b/", "Tags": [{"Key": "tmp", "Value": "yes"}]}}
    rules = [{"ID": "old", "Status": "Enabled", "Filter": tagged, "Expiration": {"Days": 3}}]
    lifecycle = {"TransitionDefaultMinimumObjectSize": "all_storage_classes_128K", "Rules": rules}
    Path("lifecycle.json").write_text(json.dumps(lifecycle), encoding="utf-16")
    moved = {"Condition": {"KeyPrefixEquals": "old/"}, "Redirect": {"ReplaceKeyPrefixWith": "new/"}}
    Path("website.json").write_text(json.dumps({"IndexDocument": {"Suffix": "index.html"}, "RoutingRules": [moved]}))
    Path("app.env").write_text(
        "export AWS_ACCESS_KEY_ID=second\nexport AWS_SECRET_ACCESS_KEY='secret-in-a-file:='\n", encoding="utf-16"
    )


def description():
    condition = {"StringEquals": {"aws:Referer": "secret-of-the-cdn"}}
    public = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::site/*",
        "Condition": condition,
    }
    keep = policy({"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "*"})
    trust = policy({"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::admin:user/app"}, "Action": "sts:AssumeRole"})
    return f"""
[buckets.photos]
versions = true
lock = {{ days = "2w", mode = "governance" }}
encrypt = {{ key = "finance" }}
block_sse_c = true
block_public = true
ownership = "BucketOwnerEnforced"
cors = ["https://app.example.org/", {{ origins = ["*"], methods = ["get"] }}]
lifecycle = [{{ old_versions_days = 30, uploads_days = 7 }}]
quota = "1GiB"
max_objects = 1000
tags = {{ team = "web" }}
history = {{ keep = "7d", max_bytes = "1GiB" }}
compression = "off"
notify = [{{ target = "hook", events = ["put"], suffix = ".jpg" }}]
replicate = ["other"]

[buckets.site]
policy.document = '{policy(public)}'
acl = {{ read = ["public", "partner"] }}
cors.file = "cors.json"
lifecycle.file = "lifecycle.json"
website.file = "website.json"

[policies.keep]
document = '{keep}'
[groups.apps]
policies = ["keep"]
[roles.reader]
trust.document = '{trust}'
max_session = "2h"
read = ["photos"]
[users.app]
write = ["photos"]
groups = ["apps"]
inline_policies.own.document = '{keep}'
keys = [{{ id = "app", secret_env = "APP", expires = 2090-01-01, description = "web" }}, {{ file = "app.env", enabled = false }}]
[users.gone]
enabled = false
[accounts.partner]
key = {{ id = "partner", secret_env = "OTHER" }}
[targets.hook]
url = "{a.url}/hook/secret-of-the-hook"

[sites.a.targets.other]
url = "s3+{b.url}/photos"
key = {{ id = "from-a", secret_env = "A_TO_B" }}
[sites.a.users.from-b]
replicate = ["photos"]
key = {{ id = "from-b", secret_env = "B_TO_A" }}
[sites.b.targets.other]
url = "s3+{a.url}/photos"
key = {{ id = "from-b", secret_env = "B_TO_A" }}
[sites.b.users.from-a]
replicate = ["photos"]
key = {{ id = "from-a", secret_env = "A_TO_B" }}
"""


def one_file_makes_both_sites_equal():
    assert differences(code=0) == set()
    assert result("status --store a")["health"]["sites"] == []
    planned = apply("a", FILE, "--dry-run")
    assert differences(code=0) == set()
    assert apply("a", FILE) == planned
    assert apply("a", FILE) == apply("a", FILE, "--dry-run") == []
    names = {"bucket": "photos site", "policy": "keep", "group": "apps", "role": "reader", "user": "app gone"}
    names |= {"access-key": "app second", "account-key": "partner"}
    assert differences() == {(kind, name, None) for kind, all_names in names.items() for name in all_names.split()}
    # The eleventh difference is the rule, which fails as soon as it tries the key that b lacks.
    until(lambda: "a and b have 11 differences" in says("compare a b", "b lacks the bucket photos", code=10))

    apply("b", FILE)
    assert unprotected() == {"site": "no rule replicates it between these sites"}
    says("compare a b", "site: no rule", "can only replicate: from-b", "secrets are not compared for 3 access keys")

    # The application's key works at both sites, and so does the replication.
    at_a, at_b = (Store(site.url, "app", SECRETS["APP"]).s3 for site in (a, b))
    at_a.put_object(Bucket="photos", Key="cat", Body=b"cat")
    run("bucket replicate photos --store a --wait 2m")
    assert at_b.get_object(Bucket="photos", Key="cat")["Body"].read() == b"cat"
    assert (
        b.s3.get_object_lock_configuration(Bucket="photos")["ObjectLockConfiguration"]["Rule"]["DefaultRetention"][
            "Days"
        ]
        == 14
    )
    assert (
        b.s3.get_bucket_cors(Bucket="site")["CORSRules"]
        == json.loads(Path("cors.json").read_text("utf-8-sig"))["CORSRules"]
    )
    assert (
        b.s3.get_bucket_lifecycle_configuration(Bucket="site")["Rules"]
        == json.loads(Path("lifecycle.json").read_text("utf-16"))["Rules"]
    )
    assert refusal(Store(b.url, "second", "secret-in-a-file:=").s3.list_buckets) == "InvalidAccessKeyId"
    wrong = apply("b", FILE, "--dry-run", APP="another secret", OTHER="another secret")
    assert wrong == ["set the key partner of the account partner", "set the key app of the user app"]


def the_status_has_a_line_for_the_other_site():
    says("status --store a", "sites     other: 1 bucket is up to date\n", "1 of 2 buckets has no replication rule")
    says("status --store b", "sites     other: 1 bucket is up to date\n")


def a_changed_key_of_a_target_is_listed_and_tried():
    other_id = FILE.replace('id = "from-a"', 'id = "removed"')
    expected = ["change the key of the target other"]
    assert apply("a", FILE, "--dry-run", A_TO_B="another secret") == expected
    assert apply("a", other_id, "--dry-run") == apply("a", other_id) == expected
    assert apply("a", FILE) == expected

    # The rule is idle, so only a contact with its target shows that the key has stopped working.
    run("bucket replicate photos --store a --wait 2m")
    run("user disable from-a --store b")
    says("compare a b", "photos: its rule at a copies nothing at the moment", "a and b have 1 difference", code=10)
    run("user enable from-a --store b")
    run("bucket replicate photos --store a --wait 2m")

    # A rule of the other direction counts too, and so does one that was disabled.
    rules = b.s3.get_bucket_replication(Bucket="photos")["ReplicationConfiguration"]
    disabled = rules | {"Rules": [rule | {"Status": "Disabled"} for rule in rules["Rules"]]}
    b.s3.put_bucket_replication(Bucket="photos", ReplicationConfiguration=disabled)
    says("compare a b", "photos: its rule at b copies nothing at the moment", code=10)
    b.s3.put_bucket_replication(Bucket="photos", ReplicationConfiguration=rules)
    assert list(unprotected()) == ["site"]


def each_setting_is_compared_and_restored():
    removed = {
        "cors": "[]",
        "lifecycle": "[]",
        "tags": "{}",
        "notify": "[]",
        "lock": '{ days = "none" }',
        "compression": '"default"',
    }
    removed |= dict.fromkeys(["encrypt", "block_sse_c", "block_public"], "false")
    removed |= dict.fromkeys(["ownership", "quota", "max_objects", "history"], '"none"')
    lines = "\n".join(f"{field} = {value}" for field, value in removed.items())
    changes = f"""
[buckets.photos]
versions = true
{lines}
[buckets.site]
versions = true
policy = "none"
acl = "private"
website = false
[policies.keep]
document = '{policy({"Effect": "Deny", "Action": "s3:PutObject", "Resource": "*"})}'
[users.app]
read = ["photos"]
keys = [{{ id = "app", secret_env = "APP", expires = "2091-01-01" }}, {{ file = "app.env", enabled = true }}]
[users.gone]
enabled = true
"""
    apply("b", changes)
    expected = {("bucket", "photos", field) for field in removed}
    expected |= {("bucket", "site", field) for field in ("versions", "policy", "acl", "website")}
    expected |= {
        ("policy", "keep", "document"),
        ("user", "app", "read"),
        ("user", "app", "write"),
        ("user", "gone", "enabled"),
    }
    expected |= {("access-key", "app", "expires"), ("access-key", "second", "enabled")}
    found = differences()
    assert found == expected, found ^ expected
    says(
        "compare a b",
        "`lock` of the bucket photos",
        "a: 14 days in governance mode",
        "with a condition on aws:Referer",
        code=10,
    )

    apply("b", FILE.replace("[buckets.site]", "[buckets.site]\nversions = false"))
    statement = json.loads(a.s3.get_bucket_policy(Bucket="site")["Policy"])["Statement"][0]
    respelled = statement | {"Sid": "cdn", "Principal": {"AWS": ["*"]}, "Action": ["s3:getobject"]}
    b.s3.put_bucket_policy(Bucket="site", Policy=json.dumps(json.loads(policy(respelled)), indent=2))
    wait_for_rules()
    assert differences(code=0) == set()


def what_cannot_be_read_is_not_equal():
    sign_in("limited", b, "app", SECRETS["APP"])
    report = result("compare a limited", code=12)
    assert report["differences"] == [] and any("the users at limited" in it for it in report["unknown"]), report
    says("compare a a", "same address", code=2)
    says("compare a nowhere", "kvfs login --store nowhere", code=2)


def the_plan_shows_what_a_rule_does():
    rule = '[buckets.photos]\nversions = true\nreplicate = [{ to = "other", prefix = "2026/", delete_versions = true }]'
    stopped, added = apply("a", rule, "--dry-run")
    assert "stop copying photos/* to other" in stopped, stopped
    assert (
        f"copy photos/2026/* to other (s3+{b.url}/photos), with delete markers and with deletes of versions" in added
    ), added
    assert (
        "without deletes of versions"
        in apply("a", rule.replace("versions = true }", "versions = false }"), "--dry-run")[1]
    )
    refuses(rule.replace("other", "absent"), 'there is no target "absent"')
    refuses(rule.replace("other", "hook"), "wrong kind")


def the_server_checks_the_rules_of_a_plan():
    rule = '[buckets.photos]\nversions = true\nreplicate = [{ to = "other", prefix = "c*" }, { to = "other", prefix = "d/" }]'
    Path("rule.toml").write_text(rule)
    says("apply rule.toml --store a --dry-run", "you probably mean the prefix", "copy photos/d/* to other")
    says("apply rule.toml --store a", "you probably mean the prefix")
    assert "covers only some prefixes" in unprotected()["photos"]
    says("status --store a", "1 bucket is replicated only in part")
    apply("a", FILE)

    second = '[buckets.invoices]\nversions = true\nreplicate = "other"\n'
    refuses(second, "would merge invoices with the bucket photos")
    assert refusal(a.s3.head_bucket, Bucket="invoices") == "404"


def one_file_pairs_whole_sites():
    text = "[buckets.docs]\nversions = true\nreplicate = []\n[buckets.scratch]\nversions = true\n"
    for here, there, url in ("a", "b", b.url), ("b", "a", a.url):
        text += f"""
[sites.{here}.targets.whole]
url = "s3+{url}"
key = {{ id = "all-of-{here}", secret_env = "{here.upper()}_TO_{there.upper()}" }}
all_buckets = {{ except = ["photos", "scratch"] }}
[sites.{here}.users.all-of-{there}]
replicate_site = true
replicate = ["docs"]
key = {{ id = "all-of-{there}", secret_env = "{there.upper()}_TO_{here.upper()}" }}
"""
    for site in "a", "b":
        planned = apply(site, text, "--dry-run")
        assert apply(site, text) == planned
        assert apply(site, text) == []
    if PROGRAM_OF_B != KVFS:
        # Release 0.9 creates buckets without a public access block.
        assert differences() == {("bucket", name, "block_public") for name in ("docs", "scratch")}
        for name in "docs", "scratch":
            b.s3.put_public_access_block(Bucket=name, PublicAccessBlockConfiguration={"IgnorePublicAcls": True})
    a.s3.put_object(Bucket="docs", Key="a", Body=b"a")
    run("bucket replicate docs --store a --wait 2m")
    assert b.s3.get_object(Bucket="docs", Key="a")["Body"].read() == b"a"
    assert list(unprotected()) == ["scratch", "site"]

    # Both targets lead to one site, which gets one line.
    until(lambda: "other and whole: 2 buckets are up to date" in says("status --store a"))
    assert apply("a", text.replace('{ except = ["photos", "scratch"] }', "false")) == [
        "stop replicating all buckets to whole"
    ]
    says("compare a b", "only from b to a: docs")


def mistakes_say_what_to_write():
    refuses("[buckets.photos]\nversions = true\nreplicate = [7]", "line 3", '["site-b"] or [{ to = "site-b"')
    refuses("[[buckets.photos.replicate]]\ntarget = 'other'", "unknown field `target`")
    refuses("[buckets.photos]\nlock = 30", "{ days = 30")
    refuses("[buckets.photos]\nlock = false", "cannot be switched off")
    refuses("[buckets.photos]\ncors = ['app.example.org']", "such as https://app.example.org")
    refuses("[buckets.photos]\ncors.file = 'lifecycle.json'", "reading lifecycle.json")
    refuses("[targets.other]\nurl = 's3+http://127.0.0.1:1'\nkey = 'id:secret-in-a-file'", "line 3", "secret_env")
    refuses("[sites.east.users.from-west]", "east", "--store")
    refuses("[accounts.admin]\nkey = { id = 'root-a', secret_env = 'OTHER' }", "the root key")


a, b = start("a", KVFS), start("b", PROGRAM_OF_B)
for name, site in ("a", a), ("b", b):
    sign_in(name, site.wait(), site.key, site.secret)
    run(f"ready --wait 2m --store {name}")
write_documents()
FILE = description()
for part in (
    one_file_makes_both_sites_equal,
    the_status_has_a_line_for_the_other_site,
    a_changed_key_of_a_target_is_listed_and_tried,
    each_setting_is_compared_and_restored,
    what_cannot_be_read_is_not_equal,
    the_plan_shows_what_a_rule_does,
    the_server_checks_the_rules_of_a_plan,
    one_file_pairs_whole_sites,
    mistakes_say_what_to_write,
):
    part()
    print(f"{part.__name__}: passed", flush=True)
