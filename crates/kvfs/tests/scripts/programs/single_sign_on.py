"""A real OIDC provider signs people in to the console, and gives boto3 a token. The console manages users."""

import base64
import contextlib
import hashlib
import hmac
import json
import os
import pathlib
import subprocess
import sys
import urllib.parse
import urllib.request

import boto3
from chromium import chromium
from npm_provider import PROVIDER_SCRIPT, install_provider
from stores import KVFS, Store, free_address, here, refusal, running, until

ORIGIN = os.environ["AWS_ENDPOINT_URL"]
CONSOLE = f"{ORIGIN}/ui/"
BUCKETS = ["drawings", "ledger", "private", "shared"]
ALERT = "[role=alert]"
s3 = here().s3
iam = boto3.client("iam", endpoint_url=ORIGIN, region_name="us-east-1")
sts = boto3.client("sts", endpoint_url=ORIGIN, region_name="us-east-1")


def kvfs(*arguments):
    return json.loads(subprocess.check_output([KVFS, *arguments, "--output", "json"]))


def fetch(url, body=None):
    with urllib.request.urlopen(url, body and body.encode()) as response:
        return response.read().decode()


def writable(store, key="probe"):
    return [it for it in BUCKETS if not refusal(store.s3.put_object, Bucket=it, Key=key, Body=b"")]


@contextlib.contextmanager
def provider():
    address = free_address()
    with running(["node", PROVIDER_SCRIPT, address.split(":")[1], CONSOLE]):
        until(lambda: fetch(f"http://{address}/jwks"))
        yield f"http://{address}"


def begin(issuer):
    """Signs out everywhere, and goes to the provider's page."""
    browser.open(f"{CONSOLE}mark.svg")
    browser.value("sessionStorage.clear(), localStorage.clear()")
    browser.forget_cookies()
    browser.open(CONSOLE)
    browser.click(f"Sign in with {issuer.removeprefix('http://')}")
    browser.shows("button", "Continue", "Refuse")


def sign_in(issuer, person):
    begin(issuer)
    browser.fill(login=person)
    browser.click("Continue")


def sign_in_with_key(key, secret):
    browser.click("Sign out")
    browser.open(CONSOLE)
    browser.fill(id=key, secret=secret)
    browser.click("Sign in")


def assert_signed_out(message):
    browser.says(ALERT, message)
    assert browser.value("[location.search, sessionStorage.length + localStorage.length]") == ["", 0]


def people(issuer):
    sign_in(issuer, "ann")
    browser.shows(".choices button", "audit", "design")
    assert browser.value("[location.search, sessionStorage.length + localStorage.length]") == ["", 0]
    browser.click("design")
    browser.shows(".buckets a", "drawings")
    browser.shows(".who", "ann as design")
    browser.shows(".bar nav a", "Buckets")
    browser.click("drawings")
    pathlib.Path("plan.txt").write_text("a plan")
    browser.upload("plan.txt")
    browser.click("plan.txt")
    browser.shows(".details pre[role=group]", "a plan")
    browser.shows(ALERT)
    assert s3.get_object(Bucket="drawings", Key="plan.txt")["Body"].read() == b"a plan"
    browser.open(f"{CONSOLE}#/buckets/ledger")
    browser.shows("h1", "This page cannot be shown")
    print("a person signs in, chooses one of two roles, sees only its bucket, and uploads a file")

    kvfs("user", "revoke", "--role", "design")
    browser.click("Buckets")
    browser.says("main", "Your session has ended.")

    sign_in(issuer, "bob")
    browser.shows(".who", "bob as interns")
    browser.click("shared")
    browser.click("interns/")
    browser.upload("plan.txt")
    browser.shows(".objects a", "plan.txt")
    browser.shows(ALERT)
    print("a revoked session ends; a person with one role and one folder needs no choice, and reaches the folder")


def refusals(issuer):
    sign_in(issuer, "eve")
    assert_signed_out("no role trusts you")

    begin(issuer)
    browser.click("Refuse")
    assert_signed_out("access_denied: <b>not today</b>")

    # The provider sends a valid code each time, but the tab expects something else.
    wrong = {
        "state": "does not belong to a sign-in",
        "issuer": "is not from",
        "nonce": "another attempt",
        "verifier": "invalid_grant",
    }
    for name, message in wrong.items():
        begin(issuer)
        page = browser.value("location.href")
        browser.open(f"{CONSOLE}mark.svg")
        pending = json.loads(browser.value("sessionStorage.getItem('sign-on')"))
        pending["sent"][name] += "0"
        browser.value(f"sessionStorage.setItem('sign-on', {json.dumps(json.dumps(pending))})")
        browser.open(page)
        browser.fill(login="ann")
        browser.click("Continue")
        assert_signed_out(message)

    browser.open(f"{CONSOLE}?error=call+this+number&state=")
    assert_signed_out("does not belong to a sign-in")
    print(
        "refused with a message: a person without a group, an error of the provider, a wrong state, issuer, nonce or verifier"
    )

    # Whoever has temporary credentials can sign a link. Its reader must not be signed in without a question.
    issued = sts.get_session_token()["Credentials"]
    link = f"kvfs-link.role.{issued['AccessKeyId']}.{issued['SessionToken']}.{int(issued['Expiration'].timestamp())}"
    browser.open(
        f"{CONSOLE}#link={link}.{hmac.digest(issued['SecretAccessKey'].encode(), link.encode(), 'sha256').hex()}"
    )
    assert "the person who made this link" in until(lambda: browser.tell("/alert/text", method="GET"))
    browser.tell("/alert/dismiss")
    assert browser.value("sessionStorage.length + localStorage.length") == 0


def confirm(*labels):
    """Opens a dialog with the first label, clicks the others, and waits until it is closed."""
    for label in labels:
        browser.click(label)
    browser.shows("dialog[open]")


def shown_key():
    browser.says("dialog", "Copy or download the key now")
    key = browser.texts(".secret pre")
    confirm("Close")
    return key


def rows(section):
    return f'section[aria-label="{section}"] td:first-child'


def check(action, resource, *parts):
    browser.fill(action=action, resource=resource)
    browser.click("Check")
    for part in parts:
        browser.says(".decision", part)


def administrator():
    browser.open(CONSOLE + "#" + kvfs("ui")["url"].split("#")[1])
    browser.click("Access")
    browser.click("Add a user")
    browser.fill(name="loki", write="*")
    browser.click("Add the user")
    browser.says(ALERT, "is not the name of a bucket")
    browser.fill(write="ledger")
    browser.click("Add the user")
    key, secret = shown_key()
    loki = Store(ORIGIN, key, secret)
    assert writable(loki) == ["ledger"]
    assert [it for it in BUCKETS if not refusal(loki.s3.list_objects_v2, Bucket=it)] == ["ledger"]
    assert secret not in browser.value("document.body.innerHTML")
    check("s3:PutObject", "ledger/a", "Allowed.", "kvfs-write ledger")
    check("s3:PutObject", "private/a", "Refused.")
    print("an administrator adds a user whose key works in exactly its bucket")

    # The console and the command must write the same policy.
    folder = "shared/<i>a*$?, b"
    browser.click("Add a permission")
    browser.fill(place=folder)
    confirm("read and write", "Save")
    browser.click("Add a permission")
    browser.fill(place="s3://drawings/")
    confirm("Save")
    browser.shows(rows("Buckets and folders"), "drawings", "ledger", f"{folder}/")
    kvfs("user", "add", "twin", "--write", "ledger", "--write", folder, "--read", "drawings")
    ours, theirs = (
        iam.get_user_policy(UserName=it, PolicyName="kvfs-buckets")["PolicyDocument"] for it in ("loki", "twin")
    )
    assert ours == theirs, (ours, theirs)
    check("s3:ListBucket", f"{folder}/", "Allowed.")
    check("s3:ListBucket", "shared", "Refused.")
    confirm("Change ledger", "read", "Save")
    confirm(f"Remove {folder}/", "Remove the permission")
    browser.shows(rows("Buckets and folders"), "drawings", "ledger")
    assert writable(loki) == []

    browser.click("Groups")
    browser.click("Add a group")
    browser.fill(name="staff", write="private")
    confirm("Add the group")
    browser.click("Add a member")
    browser.fill(name="loki")
    confirm("Add")
    browser.click("loki")
    browser.shows(rows("Groups"), "staff")
    assert writable(loki) == ["private"]

    confirm("Attach a policy", "AmazonS3FullAccess", "Attach")
    browser.click("Show AmazonS3FullAccess")
    browser.says("dialog pre", "s3:*")
    confirm("Close")
    browser.click("Write a policy")
    deny = {"Sid": "<b>100% + closed", "Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::shared/*"}
    browser.fill(name="limits", policy=json.dumps({"Statement": [{**deny, "Effect": "Perhaps"}]}))
    browser.click("Save")
    browser.says(ALERT, "Effect")
    browser.fill(policy=json.dumps({"Statement": [deny]}))
    confirm("Save")
    confirm("Edit limits", "Save")
    assert iam.get_user_policy(UserName="loki", PolicyName="limits")["PolicyDocument"] == {"Statement": [deny]}
    assert writable(loki) == ["drawings", "ledger", "private"]
    check("s3:GetObject", "shared/a", "Refused.", deny["Sid"])
    print("it changes rights as `kvfs user` does, and groups and policies; a check names the deciding statement")

    own = boto3.client(
        "sts", endpoint_url=ORIGIN, region_name="us-east-1", aws_access_key_id=key, aws_secret_access_key=secret
    )
    issued = own.get_session_token()["Credentials"]
    temporary = boto3.client(
        "s3",
        endpoint_url=ORIGIN,
        aws_access_key_id=issued["AccessKeyId"],
        aws_secret_access_key=issued["SecretAccessKey"],
        aws_session_token=issued["SessionToken"],
    )
    temporary.list_buckets()
    confirm("Revoke sessions", "Revoke the sessions")
    assert refusal(temporary.list_buckets)
    browser.click(f"Disable {key}")
    browser.says(rows("Access keys"), "disabled")
    assert writable(loki) == []
    browser.click("Create a key")
    browser.click("Create")
    second = shown_key()
    confirm(f"Remove {key}", "Remove the key")
    browser.shows(rows("Access keys"), second[0])
    assert writable(Store(ORIGIN, *second))
    confirm("Remove loki", "Remove the user")
    browser.shows(".list a", "twin")
    assert writable(Store(ORIGIN, *second)) == []
    iam.add_user_to_group(GroupName="staff", UserName="twin")
    browser.click("Groups")
    browser.click("staff")
    confirm("Remove staff", "Remove the group")
    browser.shows(".head h2", "There are no groups yet.")
    print("it revokes sessions, disables and removes keys, and removes a user and a group")

    browser.click("Roles")
    browser.shows(".list a", "audit", "design", "interns", "storage-admins")
    browser.click("audit")
    browser.shows(rows("Buckets and folders"), "ledger")
    browser.open(f"{CONSOLE}#/keys")
    browser.shows(".head h2", f"{len(kvfs('keys', 'list', '--all'))} access keys")
    for nth in range(100):
        iam.create_user(UserName=f"user-{nth:03}")
    browser.click("Users")
    browser.shows(".head h2", "More than 100 users")
    browser.click("Show more")
    browser.shows(".head h2", "101 users")


def limited_users(issuer):
    nobody = kvfs("user", "add", "nobody")
    sign_in_with_key(nobody["id"], nobody["secret"])
    browser.shows("h1", "There are no buckets that you may use")
    browser.shows(".bar nav a", "Buckets")
    browser.shows(ALERT)

    own_keys = {"Effect": "Allow", "Action": "iam:*AccessKey*", "Resource": "arn:aws:iam::*:user/${aws:username}"}
    iam.put_user_policy(
        UserName="nobody",
        PolicyName="keys",
        PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": [own_keys]}),
    )
    browser.tell("/refresh")
    browser.shows(".who", "nobody")
    browser.click("Access")
    browser.shows("main h2", "nobody", "Access keys")
    browser.click("Create a key")
    browser.click("Create")
    shown_key()

    sign_in(issuer, "root")
    browser.shows(".bar nav a", "Buckets", "Access")
    browser.click("Access")
    browser.shows(".tabs a", "Users", "Groups", "Roles")
    browser.click("Add a user")
    browser.fill(name="ci", read="shared")
    confirm("Add the user")
    browser.shows(rows("Buckets and folders"), "shared")
    browser.says("main", "cannot create keys")
    browser.shows(ALERT)
    print("without the admin token, a person manages what its policies allow: nothing, its own keys, or all users")


def encoded(data):
    return base64.urlsafe_b64encode(data if isinstance(data, bytes) else json.dumps(data).encode()).decode().rstrip("=")


def id_token(issuer, client, person):
    """Returns a token from the code flow, as another program than the console gets it."""
    verifier = os.urandom(32).hex()
    common = dict(client_id=client, redirect_uri=CONSOLE)
    challenge = dict(code_challenge=encoded(hashlib.sha256(verifier.encode()).digest()), code_challenge_method="S256")
    query = urllib.parse.urlencode(dict(response_type="code", scope="openid profile", **common, **challenge))
    agent = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    back = agent.open(agent.open(f"{issuer}/auth?{query}").url, f"login={person}".encode()).url
    (code,) = urllib.parse.parse_qs(urllib.parse.urlsplit(back).query)["code"]
    form = dict(grant_type="authorization_code", code=code, code_verifier=verifier, **common)
    return json.loads(fetch(f"{issuer}/token", urllib.parse.urlencode(form)))["id_token"]


def tokens(issuer, foreign):
    # This provider's ID tokens have no groups. Only the console can ask UserInfo for them.
    kvfs("oidc", "add", issuer, "--client-id", "kvfs", "--subject", "job=write:drawings")
    role = iam.get_role(RoleName="job")["Role"]["Arn"]
    token = id_token(issuer, "kvfs", "job")
    pathlib.Path("token").write_text(f"{token}\n")
    variables = {name: value for name, value in os.environ.items() if "ACCESS_KEY" not in name}
    variables |= dict(AWS_WEB_IDENTITY_TOKEN_FILE="token", AWS_ROLE_ARN=role, AWS_DEFAULT_REGION="us-east-1")
    program = pathlib.Path(__file__).with_name("web_identity.py")
    assert subprocess.check_output([sys.executable, program, "drawings"], env=variables, text=True) == "drawings\n"
    s3.head_object(Bucket="drawings", Key="job")
    print(f"boto3 {boto3.__version__} gets credentials from a token file")

    def outcome(token):
        return refusal(sts.assume_role_with_web_identity, RoleArn=role, RoleSessionName="job", WebIdentityToken=token)

    def signed(by, **changes):
        return fetch(f"{by}/sign", json.dumps(claims | changes))

    header, body, signature = token.split(".")
    claims = json.loads(base64.urlsafe_b64decode(f"{body}=="))
    of_bob = id_token(issuer, "kvfs", "bob")
    with_hmac = f"{encoded({'alg': 'HS256', 'kid': 'first'})}.{body}"
    modulus = base64.urlsafe_b64decode(json.loads(fetch(f"{issuer}/jwks"))["keys"][0]["n"] + "==")
    invalid = "InvalidIdentityToken"
    cases = [
        ("signed again without a change", signed(issuer), None),
        ("expired", signed(issuer, iat=claims["iat"] - 7200, exp=claims["iat"] - 3600), "ExpiredTokenException"),
        ("not valid yet", signed(issuer, nbf=claims["exp"]), invalid),
        ("unsigned", f"{encoded({'alg': 'none'})}.{body}.", invalid),
        ("without its signature", f"{header}.{body}.", invalid),
        (
            "with the public key as a secret",
            f"{with_hmac}.{encoded(hmac.digest(modulus, with_hmac.encode(), 'sha256'))}",
            invalid,
        ),
        ("of another issuer", id_token(foreign, "kvfs", "job"), invalid),
        ("signed by another issuer", signed(foreign), invalid),
        ("for another audience", id_token(issuer, "other", "job"), invalid),
        ("altered", f"{header}.{encoded(claims | {'sub': 'root'})}.{signature}", invalid),
        ("of another person", of_bob, "AccessDenied"),
    ]
    for case, sent, expected in cases:
        assert outcome(sent) == expected, f"a token {case}: {outcome(sent)}, not {expected}"
    print(f"{len(cases) - 1} expired, unsigned, foreign and altered tokens are refused")

    # A second provider gets its own button, and none of the first one's roles.
    pathlib.Path("client-secret").write_text("a secret: 100% + more")
    kvfs(
        "oidc",
        "add",
        foreign,
        "--client-id",
        "confidential",
        "--client-secret-file",
        "client-secret",
        "--subject",
        "ann=read:shared",
    )
    assert outcome(signed(foreign, iss=foreign, aud="confidential")) == "AccessDenied"
    sign_in(foreign, "ann")
    browser.shows(".who", "ann as ann")
    browser.shows(".buckets a", "shared")
    print("a second provider, with a client secret, opens only its own role")


install_provider()
for bucket in BUCKETS:
    s3.create_bucket(Bucket=bucket)
with provider() as first, provider() as second, chromium() as browser:
    groups = ["design=write:drawings", "audit=read:ledger", "interns=write:shared/interns/", "storage-admins=admin"]
    kvfs("oidc", "add", first, "--client-id", "kvfs", *(f"--group={it}" for it in groups))
    people(first)
    refusals(first)
    administrator()
    limited_users(first)
    tokens(first, second)
    errors = browser.errors()
    assert not errors, errors
