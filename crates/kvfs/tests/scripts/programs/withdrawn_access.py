"""Access that a file or a command withdraws ends, and nothing that restricts access is lost on the way."""

import json
from pathlib import Path

import boto3
from command_checks import STORE, check, run, run_checks
from minio_tools import admin, policy
from stores import Store, refusal

SECRET = "a long secret"
DENY = json.dumps(policy("Deny s3:DeleteObject *"))


def client(service, *key):
    names = "aws_access_key_id", "aws_secret_access_key", "aws_session_token"
    return boto3.client(service, endpoint_url=STORE.url, **dict(zip(names, key, strict=False)))


iam = client("iam", STORE.key, STORE.secret)


def apply(text, *parts, options="", **more):
    Path("store.toml").write_text(text)
    return run(f"apply store.toml {options}", *parts, SECRET=SECRET, **more)


def key(name):
    return f'{{ id = "{name}", secret_env = "SECRET" }}'


def works(name):
    return refusal(client("sts", name, SECRET).get_caller_identity) is None


def permissions(user):
    policies = [it["PolicyName"] for it in iam.list_attached_user_policies(UserName=user)["AttachedPolicies"]]
    groups = [it["GroupName"] for it in iam.list_groups_for_user(UserName=user)["Groups"]]
    return policies + groups + iam.list_user_policies(UserName=user)["PolicyNames"]


@check
def lists_of_users(b):
    inline = f"inline_policies.own.document = '{json.dumps(policy('Allow s3:* *'))}'"
    apply(f'[groups.staff]\n[users.{b}]\npolicies = ["admin"]\ngroups = ["staff"]\n{inline}\nkey = {key("leaked")}')
    before = permissions(b)

    # A list that is left out changes nothing, and neither does `key`.
    apply(f"[users.{b}]\nkey = {key('second')}")
    assert permissions(b) == before and len(before) == 4 and works("leaked"), before

    lists = f'policies = ["readonly"]\ngroups = []\ninline_policies = {{}}\nkeys = [{key("second")}]'
    text = f'[users.{b}]\nread = ["{b}"]\n{lists}'
    planned = apply(text, options="--dry-run")
    assert permissions(b) == before and works("leaked")
    assert apply(text) == planned.replace("would", "done:")
    assert permissions(b) == ["AmazonS3ReadOnlyAccess", "kvfs-buckets"], permissions(b)
    assert works("second") and not works("leaked")
    apply(text, "nothing to change")


@check
def lists_of_groups_and_accounts(b):
    for name, policies in ("old", '"readwrite"'), ("new", ""):
        apply(f"[groups.{b}]\npolicies = [{policies}]\n[accounts.{b}]\nkeys = [{key(name)}]")
    assert iam.list_attached_group_policies(GroupName=b)["AttachedPolicies"] == []
    assert works("new") and not works("old")

    # The root key and the built-in key stay.
    assert "disable" not in apply(f"[accounts.admin]\nkeys = [{key('of-admin')}]")


@check
def own_key_stays(b):
    apply(f'[users.{b}]\npolicies = ["admin"]\nkey = {key(b)}')
    own = dict(KVFS_ACCESS_KEY_ID=b, KVFS_SECRET_ACCESS_KEY=SECRET)
    for keys in key("another"), key(b).replace(" }", ", enabled = false }"):
        apply(f"[users.early]\n[users.{b}]\nkeys = [{keys}]", "signed in", code=2, **own)
    assert works(b) and refusal(iam.get_user, UserName="early") == "NoSuchEntity"


@check
def denials_stay(b):
    apply(
        f"[policies.keep]\ndocument = '{DENY}'\n[groups.limited]\npolicies = ['keep']\n"
        f"[users.{b}]\npolicies = ['keep']\ngroups = ['limited']\ninline_policies.own.document = '{DENY}'"
    )
    for line in "policies = []", "groups = []", "inline_policies = {}":
        apply(f"[users.before]\n[users.{b}]\n{line}", "has a Deny", code=2)
    assert permissions(b) == ["keep", "limited", "own"] and refusal(iam.get_user, UserName="before") == "NoSuchEntity"
    run(f"user detach {b} --policy keep")
    apply(f"[users.{b}]\npolicies = []", "nothing to change")


@check
def assumed_roles(b):
    def with_minio(line):
        assert admin(STORE, line)[0] == 200, line

    # The console stores the policy itself.
    disabled = dict(UserName=b, PolicyName="minio-disabled")
    deny_all = json.dumps({"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}})
    trust = {
        "Statement": {
            "Effect": "Allow",
            "Action": "sts:AssumeRole",
            "Principal": {"AWS": f"arn:aws:iam::admin:user/{b}"},
        }
    }
    text = f"[roles.{b}]\ntrust.document = '{json.dumps(trust)}'\nwrite = ['{b}']\n"
    text += f"[users.{b}]\nenabled = true\nkey = {key('assuming')}"
    for end in (
        lambda: run(f"user disable {b}"),
        lambda: apply(f"[users.{b}]\nenabled = false"),
        lambda: iam.put_user_policy(**disabled, PolicyDocument=deny_all),
        lambda: with_minio(f"PUT set-user-status?accessKey={b}&status=disabled"),
        lambda: run(f"user remove {b}"),
        lambda: with_minio(f"DELETE remove-user?accessKey={b}"),
    ):
        apply(text)
        iam.update_assume_role_policy(RoleName=b, PolicyDocument=json.dumps(trust))
        sts = client("sts", "assuming", SECRET)
        given = sts.assume_role(RoleArn=f"arn:aws:iam::admin:role/{b}", RoleSessionName="job")["Credentials"]
        session = client("s3", given["AccessKeyId"], given["SecretAccessKey"], given["SessionToken"])
        assert refusal(session.delete_object, Bucket=b, Key="a") is None
        end()
        assert refusal(session.delete_object, Bucket=b, Key="a") == "InvalidToken"
        apply(text)
        assert refusal(session.delete_object, Bucket=b, Key="a") == "InvalidToken"


@check
def rotated_keys(b):
    limit = f"policy.document = '{json.dumps(policy('Allow s3:ListBucket *'))}', expires = 2090-01-01"
    limited = key("limited").replace(" }", f", {limit} }}")
    apply(f"[users.{b}]\nwrite = ['{b}']\nkeys = [{key('plain')}, {limited}]")
    for old, expected in ("plain", None), ("limited", "AccessDenied"):
        new = json.loads(run(f"keys rotate {old} --json"))
        s3 = Store(STORE.url, new["id"], new["secret"]).s3
        assert refusal(s3.list_objects_v2, Bucket=b) is None and works(old)
        assert refusal(s3.delete_object, Bucket=b, Key="a") == expected
    listed = json.loads(run("keys list --all --json"))
    assert [it["expires_at"] is None for it in listed if it["id"] == new["id"]] == [False], listed


run_checks()
