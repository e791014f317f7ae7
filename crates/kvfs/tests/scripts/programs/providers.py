"""A mock with the published rules of common OIDC providers: their tokens assume roles, and their people sign in."""

import base64
import contextlib
import datetime
import html
import http.server
import json
import os
import pathlib
import re
import shlex
import socket
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

import boto3
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils
from stores import KVFS, free_address, here, refusal, running, until

ORIGIN = os.environ["AWS_ENDPOINT_URL"]
DISCOVERY = "/.well-known/openid-configuration"
SECRET = "a secret: 100% + more"
# The server has this file as its OIDC_TOKEN_FILE.
OWN_TOKEN = pathlib.Path("own-token")
KEYS = {
    "ES256": (ec.generate_private_key(ec.SECP256R1()), hashes.SHA256(), 32),
    "ES512": (ec.generate_private_key(ec.SECP521R1()), hashes.SHA512(), 66),
}
iam = boto3.client("iam", endpoint_url=ORIGIN, region_name="us-east-1")
issuers = {}


def encoded(data):
    return base64.urlsafe_b64encode(data if isinstance(data, bytes) else json.dumps(data).encode()).decode().rstrip("=")


def published(algorithm):
    key, _, size = KEYS[algorithm]
    point = key.public_key().public_numbers()
    return dict(
        kty="EC",
        crv=f"P-{key.key_size}",
        kid=algorithm,
        x=encoded(point.x.to_bytes(size, "big")),
        y=encoded(point.y.to_bytes(size, "big")),
    )


class Issuer:
    """A provider below a path of the mock. `closed` are the paths that need one of its own tokens."""

    def __init__(self, name, methods=None, closed=()):
        self.url, self.methods, self.closed = f"http://127.0.0.1:{mock.server_port}/{name}", methods, closed
        self.in_token, self.user_info, self.bearers = {}, {"sub": "ann"}, []
        self.in_document, self.printed = {}, ""
        issuers[name] = self

    def token(self, algorithm="ES256", **claims):
        key, digest, size = KEYS[algorithm]
        claims = dict(iss=self.url, aud="kvfs", sub="ann", exp=int(time.time()) + 86400) | claims
        text = f"{encoded(dict(alg=algorithm, kid=algorithm))}.{encoded(claims)}"
        numbers = utils.decode_dss_signature(key.sign(text.encode(), ec.ECDSA(digest)))
        return f"{text}.{encoded(b''.join(it.to_bytes(size, 'big') for it in numbers))}"

    def respond(self, path, authorization, form):
        self.bearers += [authorization] if authorization else []
        if path in self.closed and not (
            OWN_TOKEN.exists() and authorization == f"Bearer {OWN_TOKEN.read_text().strip()}"
        ):
            return 401, {}
        if path == DISCOVERY:
            places = dict(
                jwks_uri="keys", authorization_endpoint="auth", token_endpoint="token", userinfo_endpoint="me"
            )
            methods = {"token_endpoint_auth_methods_supported": self.methods} if self.methods else {}
            endpoints = {name: f"{self.url}/{place}" for name, place in places.items()}
            return 200, dict(issuer=self.url) | methods | endpoints | self.in_document
        if path == "/keys":
            return 200, {"keys": [published(it) for it in KEYS]}
        if path == "/me":
            return (
                (200, self.user_info)
                if self.user_info and authorization == "Bearer access"
                else (401, {"error": "invalid_token"})
            )
        if path != "/token":
            return 404, {}

        if authorization and "client_id" in form:
            return 400, dict(error="invalid_request", error_description="Cannot supply multiple client credentials")
        if authorization:
            method, client = (
                "client_secret_basic",
                [urllib.parse.unquote_plus(it) for it in base64.b64decode(authorization[6:]).decode().split(":")],
            )
        else:
            method, client = "client_secret_post", [form.get("client_id"), form.get("client_secret")]
        if method not in (self.methods or ["client_secret_basic"]) or client != ["kvfs", SECRET]:
            return 401, dict(error="invalid_client")
        if form["code"] != "good":
            return 400, dict(error="invalid_grant", error_description="The code has expired")
        return 200, dict(id_token=self.token(nonce="nonce", **self.in_token), access_token="access")

    def add(self, *arguments, suffix="", code=0):
        """Returns the roles that `kvfs oidc add` creates, and its warnings or its error."""
        client = ["--client-id", "kvfs", "--client-secret-env", "SECRET"]
        self.printed, errors = kvfs("oidc", "add", self.url + suffix, *client, *arguments, code=code)
        return re.findall(r"create the role \S+:role/(\S+)", self.printed), errors

    def query(self, **more):
        """Returns the parameters with which the console sends a person to the provider, or its error."""
        attempt = dict(issuer=self.url, redirect_uri=f"{ORIGIN}/ui/", state="s", nonce="n", verifier="v" * 43, **more)
        status, text = post("/v1/session/provider", json.dumps(attempt).encode())
        return dict(urllib.parse.parse_qsl(json.loads(text)["url"].split("?")[1])) if status == 200 else text

    def sign_in(self, code="good"):
        """Returns the roles that the console offers, or its error."""
        attempt = dict(
            issuer=self.url, redirect_uri=f"{ORIGIN}/ui/", state="state", nonce="nonce", verifier="v" * 43, code=code
        )
        status, text = post("/v1/session/provider", json.dumps(attempt).encode())
        return [it["role"] for it in json.loads(text)["roles"]] if status == 200 else json.loads(text)["error"]


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        _, name, path = self.path.split("/", 2)
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers.get("content-length", 0))).decode()))
        status, document = issuers[name].respond(f"/{path}", self.headers.get("authorization"), form)
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


def kvfs(*arguments, code=0, variables=None, cwd=None):
    """Returns the output and the errors of a command."""
    variables = variables or os.environ | {"SECRET": SECRET}
    done = subprocess.run([KVFS, *arguments], env=variables, cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == code, done
    return done.stdout, done.stderr


def run_printed_commands(error):
    for line in re.findall(r"^aws iam update-assume-role-policy (.*)", error, re.MULTILINE):
        name, _, document = shlex.split(line)
        iam.update_assume_role_policy(RoleName=name.removeprefix("--role-name="), PolicyDocument=document)


def post(path, body=b""):
    try:
        with urllib.request.urlopen(
            urllib.request.Request(ORIGIN + path, body, {"content-type": "application/json"})
        ) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def assume(token, role=None, **more):
    """Returns the elements of the response to a request in the query, as MinIO's clients send it."""
    more |= {"RoleArn": f"arn:aws:iam::admin:role/{role}"} if role else {}
    _, text = post(
        "/?"
        + urllib.parse.urlencode(
            dict(Action="AssumeRoleWithWebIdentity", Version="2011-06-15", WebIdentityToken=token, **more)
        )
    )
    return dict(re.findall(r"<(\w+)>([^<]*)</", text))


def outcome(token, role=None):
    """Returns the name of the role that a token gets, or the code of the error."""
    found = assume(token, role)
    return found.get("Code") or found["Arn"].split("/")[1]


def create_role(name, issuer, *statements):
    host = issuer.url.removeprefix("http://")
    common = dict(
        Principal={"Federated": f"arn:aws:iam::admin:oidc-provider/{host}"}, Action="sts:AssumeRoleWithWebIdentity"
    )
    statements = [
        common | dict(Effect=effect, Condition={operator: {f"{host}:{claim}": value}})
        for effect, operator, claim, value in statements
    ]
    iam.create_role(
        RoleName=name, AssumeRolePolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": statements})
    )


def sign_in():
    for name, methods in (
        ("okta", ["client_secret_post", "client_secret_basic"]),
        ("post", ["client_secret_post"]),
        ("plain", None),
    ):
        issuer = Issuer(name, methods)
        issuer.add(f"--group={name}=readonly")
        issuer.in_token = {"groups": [name]}
        assert issuer.sign_in() == [name], issuer.sign_in()
    assert "The code has expired" in issuer.sign_in("old")
    print("the console uses the one way to send its secret that a provider offers, and shows its errors")


def user_info():
    issuer = Issuer("authelia")
    issuer.add("--group=staff=readonly", "--group=guests=readonly")
    for in_token, info, expected in [
        ({}, {"sub": "ann", "groups": ["staff"]}, ["staff"]),
        ({}, {"sub": "ann", "groups": "guests", "aud": "another"}, ["guests"]),
        ({"groups": ["guests"]}, {"sub": "ann", "groups": ["staff"]}, ["guests"]),
        ({"groups": ["guests"]}, None, ["guests"]),
        ({}, None, "invalid_token"),
        ({}, {"sub": "ben", "groups": ["staff"]}, "a different person"),
        ({}, {"groups": ["staff"]}, "a different person"),
        ({"aud": "account", "azp": "kvfs", "groups": ["staff"]}, {"sub": "ann"}, "another attempt"),
        ({"_claim_names": {"groups": "src1"}}, {"sub": "ann"}, "too many"),
    ]:
        issuer.in_token, issuer.user_info = in_token, info
        found = issuer.sign_in()
        assert found == expected if isinstance(expected, list) else expected in found, (in_token, info, found)
    print("UserInfo adds claims about the same person")


def keycloak():
    issuer = Issuer("keycloak")
    issuer.add("--groups-claim=realm_access.roles", "--group=realm=readonly")
    create_role("client", issuer, ("Allow", "StringEquals", "resource_access.my.app.roles", "writer"))
    realm = {"realm_access": {"roles": ["offline_access", "realm"]}}
    for claims, expected in [
        (realm, "realm"),
        ({"resource_access": {"my.app": {"roles": ["writer"]}}}, "client"),
        (realm | {"realm_access.roles": "other"}, "AccessDenied"),
        (realm | dict(aud="account", azp="kvfs"), "realm"),
        (realm | dict(aud=None, azp="kvfs"), "realm"),
        (realm | dict(aud="account", azp="another"), "InvalidIdentityToken"),
    ]:
        assert outcome(issuer.token(**claims)) == expected, claims
    assert assume(issuer.token(aud=["x", "kvfs"], **realm), "realm")["Audience"] == "kvfs"
    for hint in {"_claim_names": {"groups": "src1"}}, {"hasgroups": True}:
        assert "too many" in assume(issuer.token(**hint), "realm")["Message"]
    print("nested claims and access tokens assume roles; a token without its groups gets a hint")


def patterns_and_names():
    issuer = Issuer("github")
    subjects = ["repo:org/app:*", "repo:org/*:ref:v?", "star\\*", "*"]
    (app, tags, star, _), warning = issuer.add(*(f"--subject={it}=readonly" for it in subjects))
    assert "not a pattern" in warning
    create_role("literal", issuer, ("Allow", "StringEquals", "sub", "repo:other/*"))
    for subject, expected in [
        ("repo:org/app:ref:main", app),
        ("repo:org/lib:ref:v?", tags),
        ("star*", star),
        ("repo:org/app2:ref:main", "AccessDenied"),
        ("repo:org/lib:ref:v1", "AccessDenied"),
        ("stars", "AccessDenied"),
        ("repo:other/a", "AccessDenied"),
    ]:
        assert outcome(issuer.token(sub=subject)) == expected, subject

    groups = ["개발팀", "운영팀", "a b", "a:b", "A-B"]
    arguments = [f"--group={it}=readonly" for it in groups]
    roles, _ = issuer.add(*arguments)
    assert roles[2] == "a-b" and [outcome(issuer.token(groups=[it])) for it in groups] == roles, roles
    assert issuer.add(*reversed(arguments))[0] == []
    assert "another trust policy" in issuer.add("--group=literal=admin", code=1)[1]
    print("a subject can be a pattern, and each group gets its own role")


def addresses():
    issuer = Issuer("mail")
    (role,), _ = issuer.add("--groups-claim=email", "--group=ann@example.org=readonly")
    create_role(
        "not-ben", issuer, ("Allow", "StringEquals", "sub", "ben"), ("Deny", "StringEquals", "email", "ben@example.org")
    )
    for mark, expected in (True, role), (None, role), (False, "AccessDenied"), ("false", "AccessDenied"):
        assert outcome(issuer.token(email="ann@example.org", email_verified=mark)) == expected, mark
    assert outcome(issuer.token(sub="ben", email="ben@example.org", email_verified=False)) == "AccessDenied"
    issuer.in_token, issuer.user_info = {"email": "ann@example.org"}, {"sub": "ann", "email_verified": False}
    assert "not verified" in issuer.sign_in()

    here().s3.create_bucket(Bucket="homes")
    home = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::homes/${jwt:email}"}
    iam.put_role_policy(RoleName="not-ben", PolicyName="home", PolicyDocument=json.dumps({"Statement": home}))
    for mark in True, False:
        issued = assume(issuer.token(sub="ben", email="boss@example.org", email_verified=mark), "not-ben")
        key = dict(
            aws_access_key_id=issued["AccessKeyId"],
            aws_secret_access_key=issued["SecretAccessKey"],
            aws_session_token=issued["SessionToken"],
        )
        s3 = boto3.client("s3", endpoint_url=ORIGIN, region_name="us-east-1", **key)
        assert refusal(s3.put_object, Bucket="homes", Key="boss@example.org") == (None if mark else "AccessDenied")
    print("an unverified address opens nothing, and a Deny still sees it")


def tokens():
    issuer = Issuer("google")
    issuer.add("--group=one=readonly", suffix=DISCOVERY)
    issuer.add("--group=two=readonly", suffix=f"{DISCOVERY}/")
    long, other = issuer.token("ES512", groups="one"), issuer.token("ES512", groups="two")
    for token, expected in [
        (long, "one"),
        (other, "two"),
        (f"{other.rsplit('.', 1)[0]}.{long.rsplit('.', 1)[1]}", "InvalidIdentityToken"),
        (issuer.token(groups="one", iss=issuer.url.removeprefix("http://")), "one"),
        (issuer.token(groups="one", iss=issuer.url.replace("http:", "https:")), "InvalidIdentityToken"),
        (issuer.token(groups=["one", "two"]), "ValidationError"),
        (issuer.token(groups="three"), "AccessDenied"),
    ]:
        assert outcome(token) == expected, (token, expected)
    for asked, given in (86400, 28800), (604800, 28800), (900, 900):
        before = int(time.time())
        end = datetime.datetime.fromisoformat(assume(long, DurationSeconds=asked)["Expiration"]).timestamp()
        assert before <= end - given <= time.time(), asked
    print(
        "accepted: the URL of the discovery document, ES512, an issuer without a scheme, no role, and the lifetime of the token"
    )


def closed_keys():
    talos, partly, stranger = (
        Issuer("talos", closed=[DISCOVERY, "/keys"]),
        Issuer("partly", closed=["/keys"]),
        Issuer("stranger", closed=[DISCOVERY]),
    )
    for issuer, name in (talos, "loki"), (partly, "tempo"):
        assert "OIDC_TOKEN_FILE" in issuer.add(code=2)[1]
        OWN_TOKEN.write_text(issuer.token(sub="system:serviceaccount:default:default", aud="api") + "\n")
        issuer.add("--no-console", f"--subject=system:serviceaccount:logs:{name}=readonly")
        assert outcome(issuer.token(sub=f"system:serviceaccount:logs:{name}")) == f"logs-{name}"
    assert "401" in stranger.add(code=2)[1] and stranger.bearers == []
    print("an issuer that refuses anonymous requests gets the server's token, and no other issuer does")


def added_again():
    issuer = Issuer("again")
    issuer.add("--group=again=admin")
    subprocess.run([KVFS, "oidc", "remove", issuer.url], capture_output=True, check=True)
    issuer.add()
    assert outcome(issuer.token(groups=["again"])) != "again"
    issuer.add("--group=again=readonly", "--group=again=write:logs")
    assert outcome(issuer.token(groups=["again"])) == "again"
    print("a role trusts a provider that was added again only when the command names it")

    def permissions():
        attached = iam.list_attached_role_policies(RoleName="again")["AttachedPolicies"]
        buckets = iam.get_role_policy(RoleName="again", PolicyName="kvfs-buckets")["PolicyDocument"]
        return [it["PolicyName"] for it in attached] + [it["Sid"] for it in buckets["Statement"]]

    assert permissions() == ["AmazonS3ReadOnlyAccess", "kvfs-write logs"], permissions()
    for effect, code in ("Allow", 2), ("Deny", 0):
        document = json.dumps({"Statement": {"Effect": effect, "Action": "s3:*", "Resource": "*"}})
        iam.put_role_policy(RoleName="again", PolicyName="own", PolicyDocument=document)
        issuer.add("--group=again=read:logs", code=code)
    assert permissions() == ["kvfs-read logs"], permissions()
    assert "own" in iam.list_role_policies(RoleName="again")["PolicyNames"]
    print("a repeated command replaces the permissions of a role, and keeps its Deny")


def changed_issuer():
    issuer, old, new = Issuer("moving"), "https://old.test/staff", "https://new.test/staff"
    groups = ["m n", "m:n", "it's"]
    arguments = [f"--group={it}=readonly" for it in groups]
    issuer.in_document = dict(issuer=old)
    roles, _ = issuer.add(*arguments, suffix=DISCOVERY)
    assert f"contact {issuer.url} for the issuer {old}" in issuer.printed, issuer.printed

    issuer.in_document = dict(issuer=new)
    subprocess.run([KVFS, "oidc", "remove", old], capture_output=True, check=True)
    _, error = issuer.add(*arguments, suffix=DISCOVERY, code=1)
    assert outcome(issuer.token(iss=new, groups=groups[:1])) == "AccessDenied"
    run_printed_commands(error)
    assert issuer.add(*arguments, suffix=DISCOVERY)[0] == []
    assert [outcome(issuer.token(iss=new, groups=[it])) for it in groups] == roles, roles
    print("the printed commands move each role to the new issuer")


def plain_endpoint():
    issuer = Issuer("plain")
    # Nobody signs in here, so the server never contacts this endpoint.
    issuer.in_document = dict(token_endpoint="http://provider.invalid/token")
    issuer.add("--allow-http")
    doctor = subprocess.run([KVFS, "doctor", "--output", "json"], capture_output=True, text=True, check=False)
    (text,) = [it["text"] for it in json.loads(doctor.stdout)["findings"] if it["code"] == "oidc-plain-http"]
    assert f"{issuer.url} lists an endpoint with plain HTTP" in text, text
    subprocess.run([KVFS, "oidc", "remove", issuer.url], capture_output=True, check=True)
    print("the doctor tells a plain endpoint from a plain address")


def repeated_command():
    issuer = Issuer("repeated")
    issuer.in_token = {"groups": ["first"]}
    issuer.add("--scopes=profile groups", "--group=first=readonly")
    pathlib.Path("empty").touch()

    def repeat(client, *arguments, url=issuer.url):
        printed, warnings = kvfs("oidc", "add", url, "--client-id", client, *arguments)
        return [it.removeprefix("done: ") for it in printed.splitlines() if "console" in it], warnings

    for client, arguments, warning in [
        ("kvfs", ["--group=second=readonly"], ""),
        ("job", ["--no-console", "--subject=job=readonly"], ""),
        ("job", ["--no-console", "--client-secret-file=empty", "--scopes=other"], "are ignored"),
        ("job", [], "keeps its client kvfs"),
    ]:
        changes, warnings = repeat(client, *arguments)
        assert issuer.sign_in() == ["first"], (arguments, issuer.sign_in())
        assert issuer.query()["scope"] == "openid profile groups", arguments
        assert changes == [] and warning in warnings and bool(warning) == bool(warnings), (changes, warnings)
    assert outcome(issuer.token(aud="job", sub="job")) == "job"

    assert repeat("kvfs", "--scopes=")[0] == ['change the console\'s scopes from "profile groups" to ""']
    assert issuer.query()["scope"] == "openid" and issuer.sign_in() == ["first"]
    removed = "remove the console's client secret"
    assert repeat("kvfs", "--client-secret-file=empty") == ([removed], "")
    assert "invalid_client" in issuer.sign_in()

    # The secret goes neither to another client nor to another address.
    issuer.add()
    changes, warnings = repeat("other", "--scopes=")
    assert changes == ["change the console's client from kvfs to other", removed] and "another client" in warnings
    issuer.bearers.clear()
    assert "invalid_client" in issuer.sign_in() and issuer.bearers == []
    issuer.add()
    moved = Issuer("moved")
    moved.in_document = dict(issuer=issuer.url)
    changes, warnings = repeat("kvfs", f"--issuer={issuer.url}", url=moved.url)
    assert changes == [removed] and "another address" in warnings
    assert "invalid_client" in issuer.sign_in() and moved.bearers == []

    assert repeat("kvfs", "--no-console")[0] == ["end the console's sign-in with the client kvfs"]
    assert "not set up for the console" in issuer.sign_in()
    print("a repeated command keeps the console's client, secret and scopes, and prints each change")


def explained_refusals():
    issuer = Issuer("refusing")
    issuer.add("--group=refused=readonly")
    unverified = dict(email="ann@example.org", email_verified=False)
    for claims, expected in [
        (dict(groups=["/refused", "/x"]), 'the claim "groups", and your token has "/refused", "/x".'),
        (dict(groups=["line\nbreak"]), '"line\\nbreak"'),
        (dict(groups=[f"g{nth}" for nth in range(152)]), '"g49" and 102 more.'),
        ({}, 'the claim "groups", which your token lacks.'),
    ]:
        issuer.in_token = claims | unverified
        token = issuer.token(**issuer.in_token)
        messages = [html.unescape(assume(token, role)["Message"]) for role in ("refused", "unknown")]
        assert messages[0] == messages[1], messages
        for message in issuer.sign_in(), messages[0]:
            assert expected in message and "email" not in message and '"refused"' not in message, message
    issuer.user_info = None
    assert "invalid_token" in issuer.sign_in()

    issuer.add("--groups-claim=email", "--group=ben@example.org=readonly")
    assert "not verified" not in issuer.sign_in()
    assert "not verified" in assume(issuer.token(**unverified | dict(email="ben@example.org")))["Message"]
    assert "prompt" not in issuer.query() and issuer.query(asks_for_login=True)["prompt"] == "login"

    def name_claim(params, **_):
        params["body"]["KvfsPolicyClaim"] = "policy"

    iam.meta.events.register("before-call.iam.CreateRole", name_claim)
    create_role("by-claim", issuer, ("Allow", "StringEquals", "aud", "kvfs"))
    iam.meta.events.unregister("before-call.iam.CreateRole", name_claim)
    for claims, expected in (dict(policy=["/readonly"]), 'has "/readonly".'), ({}, "lacks that claim"):
        assert expected in html.unescape(assume(issuer.token(**claims), "by-claim")["Message"]), claims
    print("a refusal shows the claims that the roles test, and blames the address only if that is the cause")


def second_roles():
    issuer = Issuer("paths")
    assert issuer.add("--group=sales=readonly", "--group=/presales=readonly")[1] == ""
    others = []
    for group in "/sales", "/europe/sales":
        (role,), warning = issuer.add(f"--group={group}=readonly")
        assert 'the role sales trusts "sales"' in warning and role in warning, warning
        others.append(role)
    (wide,), _ = issuer.add("--group=/europe/*=readonly")

    def named(role):
        return set(re.findall(r"kvfs user revoke (\S+) --role", kvfs("user", "revoke", role, "--role")[1]))

    assert named("sales") == set(others)
    assert named("europe-sales") == {"sales", wide}
    assert named("presales") == set()
    print("a second role for a group causes a warning, and a revocation names the group's other roles")


def changed_claim():
    issuer = Issuer("claims")
    groups = ["p q", "p:q"]
    arguments = [f"--group={it}=readonly" for it in groups]
    roles, _ = issuer.add(*arguments)
    for options, claims in [
        (["--client-id=kvfs", "--groups-claim=realm.roles"], lambda group: dict(realm=dict(roles=[group]))),
        (["--client-id=job", "--no-console"], lambda group: dict(aud="job", groups=[group])),
    ]:
        command = ["oidc", "add", issuer.url, *options, *arguments]
        _, error = kvfs(*command, code=1)
        assert outcome(issuer.token(**claims(groups[0]))) == "AccessDenied"
        run_printed_commands(error)
        assert [outcome(issuer.token(**claims(it))) for it in groups] == roles, error
        kvfs(*command)
    print("the printed commands move each role to another claim or client")


def other_issuers():
    for name, stated, in_token in [
        ("inner", "https://inner.test/staff", "https://public.test/staff"),
        ("common", "https://login.test/{tenantid}/v2.0", "https://login.test/1234/v2.0"),
    ]:
        issuer = Issuer(name)
        issuer.in_document = dict(issuer=stated)
        _, warning = kvfs("oidc", "add", issuer.url + DISCOVERY, "--client-id", name)
        assert ("only a template" in warning) == (name == "common"), warning
        message = assume(issuer.token(iss=in_token, aud=name))["Message"]
        assert stated in message and in_token in message and "--hostname" in message, message
        assert stated not in assume(issuer.token(iss=in_token, aud="stranger"))["Message"]

    os.symlink(KVFS, "minio")
    os.mkdir("volume")
    address, home = free_address(), dict(PATH=os.environ["PATH"], HOME=os.path.abspath("volume"))
    settings = dict(MINIO_IDENTITY_OPENID_CONFIG_URL=issuer.url + DISCOVERY, MINIO_IDENTITY_OPENID_CLIENT_ID="kvfs")
    settings |= dict(KVFS_CLUSTER_ADDR=free_address(), KVFS_RESERVE_BYTES="0")
    with running(["./minio", "server", "--address", address, "volume/data"], log="minio.log", env=home | settings):
        until(lambda: "only a template" in pathlib.Path("minio.log").read_text())
    print("a token with another name of its provider is refused with both names")


def client_grants():
    issuer = Issuer("grants")
    issuer.add("--group=granted=readonly")
    for group, expected in ("granted", "<SubjectFromToken>ann<"), ("other", "<Code>AccessDenied<"):
        query = dict(Action="AssumeRoleWithClientGrants", Token=issuer.token(groups=[group]), DurationSeconds=900)
        _, text = post("/?" + urllib.parse.urlencode(query))
        assert expected in text and ("assumed-role/granted/" in text) == (group == "granted"), text
    print("MinIO's AssumeRoleWithClientGrants gets the role that trusts the token")


def private_ca():
    request = "req -x509 -newkey rsa:2048 -nodes -keyout id.key -out id.pem -subj /CN=provider"
    request += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    subprocess.run(["openssl", *request.split()], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("id.pem", "id.key")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"https://127.0.0.1:{server.server_port}"
    _, error = kvfs("oidc", "add", url, "--client-id=kvfs", code=2)
    assert "KVFS_OIDC_CA_FILE on all servers, and restart" in error and "kvfs login" not in error, error
    assert "kvfs login --ca" in kvfs("status", "--endpoint", url, code=5)[1]

    # The store has no part in it if the provider answers without TLS.
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def answer():
            with listener.accept()[0] as connection:
                connection.sendall(b"HTTP/1.0 400 Bad Request\r\n\r\n")
                with contextlib.suppress(OSError):
                    while connection.recv(4096):
                        pass

        threading.Thread(target=answer, daemon=True).start()
        _, error = kvfs("oidc", "add", f"https://127.0.0.1:{listener.getsockname()[1]}", "--client-id=kvfs", code=2)
    assert "does not speak TLS" in error and "hint:" not in error, error
    print("a TLS problem between the server and a provider gets no hint for the command's own connection")


def without_key():
    os.mkdir("elsewhere")
    pathlib.Path("elsewhere/file").write_text("text")
    variables = dict(KVFS_ENDPOINT=ORIGIN, HOME=os.path.abspath("elsewhere"))
    for command, code in ("ls", 4), ("stat homes/a", 4), ("cp file s3://homes/", 1):
        printed = "".join(kvfs(*command.split(), code=code, variables=variables, cwd="elsewhere"))
        assert "no access key" in printed and "URL key" not in printed, printed
    _, error = kvfs("ls", code=4, variables=variables | dict(AWS_WEB_IDENTITY_TOKEN_FILE="file"), cwd="elsewhere")
    assert "assume-role-with-web-identity" in error, error
    _, error = kvfs("ls", code=4, variables=variables | dict(EDGE_URLKEY_SECRET="wrong"), cwd="elsewhere")
    assert "does not know the URL key" in error, error
    print("a command without a key says so")


mock = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
threading.Thread(target=mock.serve_forever, daemon=True).start()
for part in sign_in, user_info, keycloak, patterns_and_names, addresses, tokens, closed_keys, added_again:
    part()
changed_issuer()
plain_endpoint()
for part in repeated_command, explained_refusals, second_roles, changed_claim, other_issuers, client_grants:
    part()
private_ca()
without_key()
