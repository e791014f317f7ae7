"""Policies and live credentials of an earlier release keep their meaning during and after an upgrade.

The arguments are the binary of that release, and its name: `last` or `0.3`. The servers of the last
release are upgraded one at a time. Those of 0.3 are all stopped first.
"""

import atexit
import json
import sys

import boto3
import credentials
import machines
from credentials import Bearer, Key, Route, Url
from group_provider import PROVIDER, id_token, start_provider
from machines import ROOT, Machine
from stores import KVFS, refusal, until

IS_FROM_0_3 = sys.argv[2] == "0.3"
TOKEN, ISSUER = "the token of administrators", f"http://{PROVIDER}/staff"
# Of these objects, each credential reads those that its row in `table` names.
OBJECTS = ["shared", "of-ann", "not-for-ann", "of-role"]


def post(path, document, token=None):
    status, body = credentials.send(
        a.place.s3, "POST", path, json.dumps(document).encode(), {"Authorization": f"Bearer {token}"} if token else {}
    )
    assert status == 200, (path, status, body)
    return json.loads(body)


def client(service, key, server=None):
    url = f"http://{(server or a).place.s3}"
    return boto3.client(
        service,
        endpoint_url=url,
        region_name="us-east-1",
        aws_access_key_id=key.parts[0],
        aws_secret_access_key=key.parts[1],
    )


def temporary(response):
    return Key(*(response["Credentials"][it] for it in ("AccessKeyId", "SecretAccessKey", "SessionToken")))


def statement(effect, key, principal=None):
    return dict(
        Effect=effect,
        Action="s3:GetObject",
        Resource=f"arn:aws:s3:::data/{key}",
        **({"Principal": {"AWS": principal}} if principal else {}),
    )


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def add_user(name):
    iam.create_user(UserName=name)
    iam.put_user_policy(
        UserName=name,
        PolicyName="p",
        PolicyDocument=policy(statement("Allow", "shared"), statement("Allow", "not-for-ann")),
    )
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return Key(key["AccessKeyId"], key["SecretAccessKey"])


def remove_user(name, key):
    iam.delete_access_key(UserName=name, AccessKeyId=key.parts[0])
    iam.delete_user_policy(UserName=name, PolicyName="p")
    iam.delete_user(UserName=name)


def console(key):
    return Bearer(post("/v1/session", dict(id=key.parts[0], secret=key.parts[1]))["session"])


def web_identity(server, **claims):
    token = id_token(ISSUER, "staff", **claims)
    return client("sts", root, server).assume_role_with_web_identity(
        RoleArn="arn:aws:iam::admin:role/staff", RoleSessionName="job", WebIdentityToken=token
    )


def readable(credential, server):
    """Returns the objects that a credential reads. Each other one must be refused."""
    statuses = {key: credential.send(server.place.s3, Route("s3", "GET", f"/data/{key}"))[0] for key in OBJECTS}
    assert set(statuses.values()) <= {200, 400, 401, 403}, statuses
    return [key for key, status in statuses.items() if status == 200]


def check(phase):
    for server in servers:
        for kind, (credential, expected) in table.items():
            assert readable(credential, server) == expected, (
                f"{phase}: {kind} reads {readable(credential, server)} at {server.name}"
            )
        assert link.send(server.place.s3, link.probe)[0] == 200, f"{phase}: the shared link at {server.name}"
        web_identity(server)
        if IS_FROM_0_3:
            # Only a trust policy that a later release has saved takes `azp` as the audience.
            assert refusal(lambda server=server: web_identity(server, aud="account", azp="kvfs")), (
                f"{phase}: the trust policy is wider at {server.name}"
            )
        else:
            web_identity(server, aud="account", azp="kvfs")


def upgrade(*group):
    """Stops these servers, and then starts them with this version."""
    for server in group:
        server.stop()
    for server in group:
        server.binary = KVFS
        server.start()
    for server in group:
        server.ready()
    group[0].until_voters("abc")
    for server in servers:
        server.ready()


def add_provider():
    a.kvfs("oidc", "add", ISSUER, "--client-id", "kvfs", "--group", "staff=readonly")


def change_while_mixed(name):
    """Changes that the earlier release accepts must work at a new server while an old one runs."""
    add_provider()
    s3.put_bucket_policy(Bucket="data", Policy=s3.get_bucket_policy(Bucket="data")["Policy"])
    iam.create_role(
        RoleName=name,
        AssumeRolePolicyDocument=json.dumps(iam.get_role(RoleName="staff")["Role"]["AssumeRolePolicyDocument"]),
    )
    iam.delete_role(RoleName=name)
    iam.create_user(UserName="first")
    iam.update_user(UserName="first", NewUserName=name)
    iam.delete_user(UserName=name)
    other = f"http://{PROVIDER}/{name}"
    a.kvfs("oidc", "add", other, "--client-id", "kvfs")
    a.kvfs("oidc", "remove", other)
    a.kvfs("keys", "remove", a.kvfs("keys", "create", name)["id"])


atexit.register(machines.end_all)
start_provider()
shared = dict(ROOT, KVFS_ADMIN_TOKEN=TOKEN, KVFS_CLUSTER_SECRET="ab" * 32)
a = Machine("a", **shared)
servers = [a, *(Machine(name, **shared, KVFS_JOIN=a.place.cluster) for name in "bc")]
for machine in servers:
    machine.binary = sys.argv[1]
    machine.start().ready()
a.until_voters("abc")

root = Key("root", ROOT["KVFS_ROOT_PASSWORD"])
iam, s3 = client("iam", root), client("s3", root)
s3.create_bucket(Bucket="data")
for name in OBJECTS:
    s3.put_object(Bucket="data", Key=name, Body=b"x")
ann, bob = add_user("ann"), add_user("bob")
ANN, ROLE = "arn:aws:iam::admin:user/ann", "arn:aws:iam::admin:role/r"
iam.create_role(
    RoleName="r", AssumeRolePolicyDocument=policy(dict(Effect="Allow", Action="sts:AssumeRole", Principal={"AWS": ANN}))
)
s3.put_bucket_policy(
    Bucket="data",
    Policy=policy(
        statement("Allow", "of-ann", ANN), statement("Deny", "not-for-ann", ANN), statement("Allow", "of-role", ROLE)
    ),
)
add_provider()

sts, of_ann = client("sts", ann), ["shared", "of-ann"]
attempt = dict(
    issuer=ISSUER, redirect_uri="http://localhost/ui/", state="s" * 32, nonce="n" * 32, verifier="v" * 43, code="c"
)
table = {
    "root key": (root, OBJECTS),
    "session token of the root key": (temporary(client("sts", root).get_session_token()), OBJECTS),
    "ann": (ann, of_ann),
    "bob": (bob, ["shared", "not-for-ann"]),
    "session token of ann": (temporary(sts.get_session_token()), of_ann),
    "role of ann": (temporary(sts.assume_role(RoleArn=ROLE, RoleSessionName="job")), ["of-role"]),
    "console of ann": (console(ann), of_ann),
    "web identity": (temporary(web_identity(a)), OBJECTS),
    "console by single sign-on": (Bearer(post("/v1/session/provider", attempt)["roles"][0]["session"]), OBJECTS),
}
link = Url(
    post("/v1/session/link", dict(path="/data/of-ann", seconds=3600), table["console of ann"][0].token)["url"],
    a.place.s3,
)
of_root = console(root)
check("before")

if IS_FROM_0_3:
    upgrade(*servers)
else:
    upgrade(a)
    change_while_mixed("one")
    check("one upgraded")
    upgrade(servers[1])
    change_while_mixed("two")
remove_user("bob", bob)
table["bob"] = bob, []
until(lambda: not readable(bob, servers[2]))
if not IS_FROM_0_3:
    check("two upgraded")
    upgrade(servers[2])
check("all upgraded")
# Only the upgrade from 0.3 signs administrators out of the console.
assert [readable(of_root, it) for it in servers] == [[] if IS_FROM_0_3 else OBJECTS] * 3
print(f"{len(table) + 1} credentials keep their rights at each step")

# From here on, rights of the earlier release end with their holder.
until(lambda: add_provider() or web_identity(a, aud="account", azp="kvfs"))
remove_user("ann", ann)
successor = add_user("ann")
for machine in servers:
    assert not any(readable(credential, machine) for kind, (credential, _) in table.items() if kind.endswith("ann"))
    assert "of-ann" not in readable(successor, machine) and "shared" in readable(successor, machine)
    assert (
        refusal(
            lambda machine=machine: client("sts", successor, machine).assume_role(RoleArn=ROLE, RoleSessionName="job")
        )
        == "AccessDenied"
    )
