"""Each kind of credential against each way to end it, at each route, on three servers.

A credential lists what it depends on. An ending names one of these things, and a way in which its name or its secret comes back.
With `long`, each ended credential is tried at all of its routes, and otherwise at a few.
"""

import atexit
import collections
import concurrent.futures
import itertools
import json
import re
import sys
import urllib.parse

import credentials
import machines
from credentials import ROUTES, Bearer, Key, SignInLink, Url, is_ended
from group_provider import PROVIDER, id_token, start_provider
from machines import ROOT, Machine

IS_LONG = "long" in sys.argv
SECRET, TOKEN = "a secret of a key", "the first admin token"
ALL_OF_S3 = "arn:aws:iam::aws:policy/AmazonS3FullAccess"
counts, turns, pool = collections.Counter(), itertools.count(), concurrent.futures.ThreadPoolExecutor(64)

# A new variant here is a new kind of credential, which `World` must get.
assert credentials.variants("gateway/web/src/session.rs", "Subject") == {"Admin", "Root", "Key", "Temporary"}
assert credentials.variants("gateway/web/src/session.rs", "Kind") == {"Session", "Link"}
assert credentials.variants("gateway/iam/src/access/policy/caller.rs", "Caller") == {
    "Anonymous",
    "Account",
    "Within",
    "Token",
}
assert credentials.variants("gateway/s3/src/service/origin.rs", "Place") == {"Header", "Url", "Form"}
assert set(re.findall(r'"sts" (\w+)', credentials.source("gateway/iam/src/actions.rs"))) == {
    "AssumeRole",
    "AssumeRoleWithClientGrants",
    "AssumeRoleWithWebIdentity",
    "GetCallerIdentity",
    "GetSessionToken",
}


def post(path, document, token=None):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    status, body = credentials.send(a.place.s3, "POST", path, json.dumps(document).encode(), headers)
    assert status == 200, (path, status, body)
    return json.loads(body)


def iam(key, action, in_query=False, **parameters):
    """Calls an action, and returns the temporary credentials in its response."""
    form = urllib.parse.urlencode({"Action": action, **parameters}).encode()
    route = (
        credentials.Route("iam", "GET", f"/?{form.decode()}")
        if in_query
        else credentials.Route("iam", "POST", "/", form)
    )
    status, body = key.send(a.place.s3, route) if key else credentials.send(a.place.s3, "POST", "/", form)
    assert status == 200, (action, status, body)
    return Key(*re.findall("<(?:AccessKeyId|SecretAccessKey|SessionToken)>(.*?)<", body.decode()))


def setting(name):
    return a.settings[f"KVFS_{name}"]


def restart(**settings):
    for server in servers:
        server.stop()
    for server in servers:
        server.settings |= {f"KVFS_{name}": value for name, value in settings.items()}
        server.start()
    for server in servers:
        server.ready()


class World:
    """An account, a user, a role and a provider, with one credential of each kind."""

    def __init__(self, name):
        self.name, self.issuer = name, f"http://{PROVIDER}/{name}"
        self.own, self.spare, self.user = (Key(f"{name}-{it}", SECRET) for it in ("own", "spare", "user"))
        self.root = Key("root", setting("ROOT_PASSWORD"))
        self.fill()
        self.add_provider()
        # For each kind: the credential, what it depends on, and whether it is nothing but a permanent key.
        self.table = {}
        account, user = {"account key", "account"}, {"user key", "user", "account"}
        for kind, key, sources in (
            ("account key", self.own, account),
            ("user key", self.user, user),
            ("root key", self.root, {"root key"}),
        ):
            self.table[kind] = key, sources, True
            of_session = sources | ({"sessions of the user"} if key is self.user else set())
            self.table[f"session token of the {kind}"] = iam(key, "GetSessionToken"), of_session, False
            self.table[f"dummy role of the {kind}"] = iam(key, "AssumeRole"), of_session, False
            assumed = iam(key, "AssumeRole", RoleArn=f"arn:aws:iam::{name}:role/r", RoleSessionName="job")
            self.table[f"role of the {kind}"] = assumed, of_session | {"role", "account"}, False
            of_console = of_session | ({"admin token"} if key is self.root else set())
            self.add_console(kind, dict(id=key.parts[0], secret=key.parts[1]), of_console, of_session)
            token = iam(self.table[f"console by the {kind}"][0], "GetSessionToken", in_query=True)
            self.table[f"session token of the console by the {kind}"] = token, of_session, False
        self.table["admin token"] = Bearer(setting("ADMIN_TOKEN")), {"admin token"}, True
        # Its links are signed with the access key of the commands.
        self.add_console("admin token", dict(token=setting("ADMIN_TOKEN")), {"admin token"}, set())

        web = dict(RoleArn=f"arn:aws:iam::admin:role/{name}", WebIdentityToken=id_token(self.issuer, name))
        self.table["web identity"] = iam(None, "AssumeRoleWithWebIdentity", **web), {"provider"}, False
        granted = iam(None, "AssumeRoleWithClientGrants", RoleArn=web["RoleArn"], Token=web["WebIdentityToken"])
        self.table["client grants"] = granted, {"provider"}, False
        attempt = dict(
            issuer=self.issuer,
            redirect_uri="http://localhost/ui/",
            state="s" * 32,
            nonce="n" * 32,
            verifier="v" * 43,
            code="c",
        )
        session = post("/v1/session/provider", attempt)["roles"][0]["session"]
        self.table["console by single sign-on"] = Bearer(session), {"provider", "console"}, False
        self.table["shared link by single sign-on"] = self.shared_link(session), {"provider"}, False

    def add_console(self, kind, login, of_session, of_link):
        session = post("/v1/session", login)["session"]
        self.table[f"console by the {kind}"] = Bearer(session), of_session | {"console"}, kind == "admin token"
        self.table[f"sign-in link by the {kind}"] = (
            SignInLink(post("/v1/session", login | {"wants_link": True})["session"]),
            of_session,
            kind == "admin token",
        )
        self.table[f"shared link by the {kind}"] = self.shared_link(session), of_link, True

    def sign_out(self):
        for credential, sources, _ in self.table.values():
            if "console" in sources:
                status, body = credentials.send(
                    a.place.s3, "DELETE", "/v1/session", b"", {"Authorization": f"Bearer {credential.token}"}
                )
                assert status == 200, (status, body)

    def shared_link(self, session):
        return Url(post("/v1/session/link", dict(path="/data/shared", seconds=3600), session)["url"], a.place.s3)

    def put_key(self, key, secret=SECRET, path="keys"):
        post(f"/v1/admin/{path}", dict(id=key.parts[0], secret=secret, user=self.name), setting("ADMIN_TOKEN"))

    def put_user_key(self, secret=SECRET):
        iam(
            self.spare,
            "CreateAccessKey",
            UserName="ann",
            KvfsAccessKeyId=self.user.parts[0],
            KvfsSecretAccessKey=secret,
        )

    def change_user_key(self, action, **parameters):
        iam(self.spare, action, UserName="ann", AccessKeyId=self.user.parts[0], **parameters)

    def switch(self, verb, *keys):
        for key in keys:
            a.kvfs("keys", verb, key.parts[0])

    def fill(self, path="keys"):
        self.put_key(self.own, path=path)
        self.put_key(self.spare)
        self.add_user()
        self.add_role()

    def add_user(self):
        iam(self.spare, "CreateUser", UserName="ann")
        iam(self.spare, "AttachUserPolicy", UserName="ann", PolicyArn=ALL_OF_S3)
        self.put_user_key()

    def remove_user(self):
        self.change_user_key("DeleteAccessKey")
        iam(self.spare, "DetachUserPolicy", UserName="ann", PolicyArn=ALL_OF_S3)
        iam(self.spare, "DeleteUser", UserName="ann")

    def add_role(self):
        principals = [f"arn:aws:iam::{it}" for it in (f"{self.name}:user/ann", f"{self.name}:root", "admin:root")]
        trust = {"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": principals}}}
        iam(self.spare, "CreateRole", RoleName="r", AssumeRolePolicyDocument=json.dumps(trust))
        iam(self.spare, "AttachRolePolicy", RoleName="r", PolicyArn=ALL_OF_S3)

    def remove_role(self):
        iam(self.spare, "DetachRolePolicy", RoleName="r", PolicyArn=ALL_OF_S3)
        iam(self.spare, "DeleteRole", RoleName="r")

    def add_provider(self):
        a.kvfs("oidc", "add", self.issuer, "--client-id", "kvfs", "--group", f"{self.name}=readonly")

    def remove_provider(self):
        iam(
            self.root,
            "DeleteOpenIDConnectProvider",
            OpenIDConnectProviderArn=f"arn:aws:iam::admin:oidc-provider/{PROVIDER}/{self.name}",
        )

    def provider_returns(self):
        self.add_provider()
        iam(
            None,
            "AssumeRoleWithWebIdentity",
            RoleArn=f"arn:aws:iam::admin:role/{self.name}",
            WebIdentityToken=id_token(self.issuer, self.name),
        )


# `resumes`: the ending is only a pause. Otherwise, `again` brings back no more than the permanent keys that it registers.
Ending = collections.namedtuple("Ending", "name source end again resumes", defaults=[lambda _: None, False])
LOCAL = [
    Ending(
        "disable the account key",
        "account key",
        lambda w: w.switch("disable", w.own),
        lambda w: w.switch("enable", w.own),
        True,
    ),
    Ending("remove the account key", "account key", lambda w: w.switch("remove", w.own), lambda w: w.put_key(w.own)),
    Ending(
        "change its secret", "account key", lambda w: w.put_key(w.own, "another secret"), lambda w: w.put_key(w.own)
    ),
    Ending(
        "suspend the account",
        "account",
        lambda w: w.switch("disable", w.own, w.spare),
        lambda w: w.switch("enable", w.own, w.spare),
        True,
    ),
    Ending(
        "remove the account", "account", lambda w: a.kvfs("account", "remove", w.name), lambda w: w.fill("keys/inherit")
    ),
    Ending(
        "deactivate the user key",
        "user key",
        lambda w: w.change_user_key("UpdateAccessKey", Status="Inactive"),
        lambda w: w.change_user_key("UpdateAccessKey", Status="Active"),
        True,
    ),
    Ending("delete the user key", "user key", lambda w: w.change_user_key("DeleteAccessKey"), World.put_user_key),
    Ending("change the secret of the user", "user key", lambda w: w.put_user_key("another secret"), World.put_user_key),
    Ending("revoke the user", "sessions of the user", lambda w: iam(w.spare, "RevokeUserSessions", UserName="ann")),
    Ending("remove the user", "user", World.remove_user, World.add_user),
    Ending("revoke the role", "role", lambda w: iam(w.spare, "RevokeRoleSessions", RoleName="r")),
    Ending("remove the role", "role", World.remove_role, World.add_role),
    Ending("revoke the role of the provider", "provider", lambda w: a.kvfs("user", "revoke", w.name, "--role")),
    Ending("delete the provider", "provider", World.remove_provider, World.provider_returns),
    Ending("remove the issuer", "provider", lambda w: a.kvfs("oidc", "remove", w.issuer), World.provider_returns),
]
# These end something that all worlds share.
SHARED = [
    Ending("sign out", "console", World.sign_out, None),
    Ending(
        "change the root password",
        "root key",
        lambda _: restart(ROOT_PASSWORD="another password"),
        lambda _: restart(ROOT_PASSWORD=ROOT["KVFS_ROOT_PASSWORD"]),
    ),
    Ending(
        "disable the root key",
        "root key",
        lambda w: (w.switch("disable", w.root), restart()),
        lambda w: w.switch("enable", w.root),
        True,
    ),
    Ending("change the admin token", "admin token", lambda _: restart(ADMIN_TOKEN="the second admin token"), None),
]


def check(world, ending, phase, at_all_routes=False):
    """Tries each credential of a world at each server, and the ended ones at their routes."""
    jobs = []
    for kind, (credential, sources, is_permanent) in world.table.items():
        # This link returns with its key, but neither after a revocation nor with a new user.
        returns = ending.source == "user key" if kind == "shared link by the user key" else is_permanent
        has_ended = ending.source in sources and not (phase == "again" and (ending.resumes or returns))
        if has_ended or IS_LONG:
            jobs += [(kind, credential, credential.probe, server, has_ended) for server in servers]
        else:
            jobs.append((kind, credential, credential.probe, servers[next(turns) % 3], False))
        if has_ended and at_all_routes:
            routes = [it for it in ROUTES if it.api in credential.apis]
            routes = routes if IS_LONG else routes[next(turns) % 40 :: 40]
            jobs += [(kind, credential, route, servers[next(turns) % 3], True) for route in routes]

    def attempt(job):
        kind, credential, route, server, has_ended = job
        turn = next(turns) if route is not credential.probe else 0
        status, body = credential.send(server.place.s3, route, turn)
        if has_ended and route is not credential.probe and status in (400, 501) and not is_ended(route, status, body):
            # A server rejects a malformed or unsupported request without reading the metadata, so it may not know of the revocation yet.
            # The probe does read the metadata. After the probe, the same request must fail because of its credential.
            attempt((kind, credential, credential.probe, server, True))
            status, body = credential.send(server.place.s3, route, turn)
        is_right = (
            is_ended(route, status, body)
            if has_ended
            else status == 200 or isinstance(credential, SignInLink) and credential.may_have_expired()
        )
        if kind == "admin token" and route.target == "/v1/admin/offsite":
            # This route compares the token itself, and refuses a wrong token with 403 instead of 401.
            is_right = status == 403 and b"only the admin token may do this" in body
        assert is_right, f"{ending.name}, {phase}: {kind} gets {status} for {route} at {server.name}: {body[:300]}"

    counts["requests"] += len(list(pool.map(attempt, jobs)))


def url_key():
    """URL keys have a list of their own, and each URL has one route."""
    signed = a.kvfs("sign", "GET", "data/k")["url"]
    url = Url(signed, a.place.s3)
    assert [url.send(it.place.s3, url.probe)[0] for it in servers] == [200] * 3
    a.kvfs("urlkey", "rotate", "--kid", "v2")
    a.kvfs("urlkey", "remove", "v1")
    assert [url.send(it.place.s3, url.probe)[0] for it in servers] == [401] * 3
    return url


def a_link_signs_in_once():
    """The second round usually asks for a link in the same second as the first."""
    for login in [dict(token=TOKEN), dict(id="root", secret=setting("ROOT_PASSWORD"))] * 2:
        body = json.dumps({"link": post("/v1/session", login | {"wants_link": True})["session"]}).encode()
        assert [credentials.send(server.place.s3, "POST", "/v1/session", body)[0] for server in servers] == [
            200,
            403,
            403,
        ]


def a_refusal_is_no_ending():
    """A valid key without any right is refused too. `is_ended` must tell the two apart."""
    found = a.kvfs("user", "add", "nobody")
    key = Key(found["id"], found["secret"])
    for route in ROUTES:
        if route.api in key.apis and route.method != "HEAD":
            assert not is_ended(route, *key.send(a.place.s3, route)), route


atexit.register(machines.end_all)
start_provider()
shared = dict(ROOT, KVFS_ADMIN_TOKEN=TOKEN, KVFS_CLUSTER_SECRET="ab" * 32)
a = Machine("a", **shared, KVFS_BUCKETS="data").start().ready()
servers = [a, *(Machine(name, **shared, KVFS_JOIN=a.place.cluster).start() for name in "bc")]
a.until_voters("abc")
for machine in servers:
    machine.ready()
a.store().s3.put_object(Bucket="data", Key="k", Body=b"k")
a_refusal_is_no_ending()
a_link_signs_in_once()
# Each account may read this object, so only an ended credential is refused.
a.store().s3.put_object(Bucket="data", Key="shared", Body=b"shared")
for_all = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/shared"}
a.store().s3.put_bucket_policy(Bucket="data", Policy=json.dumps({"Statement": [for_all]}))

worlds = [(World(f"w{nth}"), ending) for nth, ending in enumerate(LOCAL)]
for world, ending in worlds:
    ending.end(world)
    check(world, ending, "ended", at_all_routes=True)
removed_url = url_key()
restart()
assert removed_url.send(a.place.s3, removed_url.probe)[0] == 401
for world, ending in worlds:
    check(world, ending, "restarted")
    ending.again(world)
    check(world, ending, "again")

endings = SHARED if IS_LONG else SHARED[:2]
for nth, ending in enumerate(endings):
    world = World(f"s{nth}")
    ending.end(world)
    check(world, ending, "ended", at_all_routes=True)
    if ending.again and IS_LONG:
        ending.again(world)
        check(world, ending, "again")

assert {source for _, sources, _ in world.table.values() for source in sources} == {it.source for it in LOCAL + SHARED}
print(
    f"{len(world.table) + 1} kinds of credential, {len(LOCAL) + len(endings) + 1} endings, {len(ROUTES)} routes, {counts['requests']} requests"
)
