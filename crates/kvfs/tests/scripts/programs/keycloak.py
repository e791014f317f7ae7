"""People in OpenLDAP sign in through Keycloak, with the settings and the commands of the manual.

The argument is a directory with Keycloak's archive. Keycloak is set up through its admin API. That API lacks the
defaults of the admin console, so the script reads them from the descriptions from which the console builds its forms.
"""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import boto3
from chromium import Browser, chromium
from keycloak_servers import BIND_PASSWORD, PASSWORD, Directory, Keycloak
from stores import KVFS, here, refusal

ORIGIN = os.environ["AWS_ENDPOINT_URL"]
CONSOLE = f"{ORIGIN}/ui/"
PAGES = Path(os.environ["MANUAL"]) / "operations/use"
REALM = "/realms/staff"
ALERT = "[role=alert]"
LDAP_MAPPER = "org.keycloak.storage.ldap.mappers.LDAPStorageMapper"

# The names that the admin API has for the settings in the manual.
FIELDS = {
    "Vendor": "vendor",
    "Connection URL": "connectionUrl",
    "Bind DN": "bindDn",
    "Bind credentials": "bindCredential",
    "Edit mode": "editMode",
    "Users DN": "usersDn",
    "Cache policy": "cachePolicy",
    "Mapper type": "providerId",
    "LDAP groups DN": "groups.dn",
    "Client ID": "clientId",
    "Client authentication": "isConfidential",
    "Valid redirect URIs": "redirectUri",
    "Direct access grants": "directAccessGrantsEnabled",
    "Token Claim Name": "claim.name",
    "Included Client Audience": "included.client.audience",
}

# The admin console fills in these settings for the vendor "Other".
OF_VENDOR = dict(
    vendor="other",
    usernameLDAPAttribute="uid",
    rdnLDAPAttribute="uid",
    uuidLDAPAttribute="entryUUID",
    userObjectClasses="inetOrgPerson, organizationalPerson",
)


def page(name: str) -> str:
    """Returns a page of the manual, with the addresses of this run."""
    text = (PAGES / name).read_text().replace("https://HOST:9000", ORIGIN)
    return text.replace("https://id.example.org", keycloak.url).replace("ldaps://ldap.example.org", directory.url)


def tables() -> list[dict[str, str]]:
    bodies = re.findall(r"\|---\|---\|\n((?:\|.*\n)+)", page("keycloak-and-ldap.md"))
    return [{FIELDS[name]: value.strip("`") for name, value in re.findall(r"\| (.+) \| (.+) \|", it)} for it in bodies]


def run_block(name: str, part: str, text: str = "", **options: Any) -> str:
    """Runs the commands in the block of a page that contains `part`. `text` is their input."""
    (block,) = [it for it in re.findall(r"```console\n(.*?)```", page(name), re.S) if part in it]
    script = f'kvfs() {{ "{KVFS}" "$@"; }}\n' + re.sub(r"^\$ ", "", block, flags=re.M)
    command = ["bash", "-e", "-o", "pipefail", "-c", script]
    return str(subprocess.check_output(command, input=text, text=True, **options))


def defaults(types: list[Any], name: str) -> dict[str, str]:
    """Returns the values with which the admin console fills the form for one of these types."""
    (properties,) = [it["properties"] for it in types if it["id"] == name]
    values = {it["name"]: it["defaultValue"] for it in properties if "defaultValue" in it}
    return {name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in values.items()}


def add_component(name: str, kind: str, settings: dict[str, str], parent: str | None = None) -> str:
    config = {setting: [value] for setting, value in settings.items()}
    component = dict(name=name, providerId=name, providerType=kind, parentId=parent, config=config)
    return str(keycloak.call(f"{REALM}/components", component))


def add_client(settings: dict[str, str], mappers: dict[str, dict[str, str]]) -> str:
    client = dict(
        clientId=settings["clientId"],
        publicClient=settings.get("isConfidential") != "On",
        directAccessGrantsEnabled=settings.get("directAccessGrantsEnabled") == "On",
        redirectUris=settings.get("redirectUri", "").split(),
    )
    path = f"{REALM}/clients/{keycloak.call(f'{REALM}/clients', client)}"
    types = keycloak.call("/serverinfo")["protocolMapperTypes"]["openid-connect"]
    for name, config in mappers.items():
        mapper = dict(name=name, protocol="openid-connect", protocolMapper=name, config=defaults(types, name) | config)
        keycloak.call(f"{path}/protocol-mappers/models", mapper)
    return path


def follow_recipe() -> None:
    ldap, of_groups, console, claim, command_line, audience = tables()
    assert ldap["vendor"] == "Other"
    ldap |= OF_VENDOR | dict(bindCredential=BIND_PASSWORD)
    provider = add_component("ldap", "org.keycloak.storage.UserStorageProvider", ldap)
    types = keycloak.call(f"{REALM}/components/{provider}/sub-component-types?type={LDAP_MAPPER}")
    name = of_groups.pop("providerId")
    add_component(name, LDAP_MAPPER, defaults(types, name) | of_groups, provider)

    groups = {"oidc-group-membership-mapper": claim}
    client = add_client(console, groups)
    Path("secret.txt").write_text(keycloak.call(f"{client}/client-secret")["value"])
    add_client(command_line, groups | {"oidc-audience-mapper": audience})
    run_block("keycloak-and-ldap.md", "kvfs oidc add")


def enter_password(browser: Browser, person: str) -> None:
    browser.fill(username=person, password=PASSWORD)
    browser.click("Sign In")


def sign_in(browser: Browser, person: str) -> None:
    browser.open(f"{CONSOLE}mark.svg")
    browser.value("sessionStorage.clear(), localStorage.clear()")
    browser.forget_cookies()
    browser.open(CONSOLE)
    browser.click(f"Sign in with {keycloak.url.removeprefix('http://')}{REALM}")
    enter_password(browser, person)


def people(browser: Browser) -> None:
    sign_in(browser, "ann")
    browser.shows(".who", "ann as analysts")
    browser.shows(".buckets a", "logs", "reports")
    print("a person from the directory signs in at the first try, and sees the buckets of the group")

    job = ["--client-id=job", "--no-console", "--subject=job=write:reports"]
    for arguments in job, ["--client-id=kvfs", "--group=/interns=read:logs"]:
        subprocess.run([KVFS, "oidc", "add", keycloak.url + REALM, *arguments], check=True, capture_output=True)
    sign_in(browser, "eve")
    browser.says(ALERT, 'the claim "groups", and your token has "/guests"')
    assert "email" not in browser.texts(ALERT)[0]
    browser.click("Use another login")
    # Keycloak first asks for the password of the same person.
    browser.click("Restart login")
    enter_password(browser, "bob")
    browser.shows(".who", "bob as storage-admins")
    browser.shows(".buckets a", "logs", "private", "reports")
    print("after further commands, a person without a role sees the token's groups, and can use another login")


def command_line_and_ended_access(browser: Browser) -> None:
    os.mkdir("laptop")
    variables = dict(PATH=os.environ["PATH"], HOME=os.path.abspath("laptop"), AWS_EC2_METADATA_DISABLED="true")
    laptop: dict[str, Any] = dict(cwd="laptop", env=variables)
    run_block("keycloak-and-ldap.md", "grant_type", f"{PASSWORD}\n", **laptop)
    assert "today.log" in run_block("single-sign-on.md", "kvfs login", **laptop)
    print("a person signs in on the command line")

    sign_in(browser, "ann")
    browser.shows(".who", "ann as analysts")
    directory.remove_member("analysts", "ann")
    subprocess.run([KVFS, "user", "revoke", "analysts", "--role"], check=True, capture_output=True)
    browser.click("logs")
    browser.says("main", "Your session has ended.")
    assert subprocess.run([KVFS, "ls", "logs"], capture_output=True, check=False, **laptop).returncode == 4
    sign_in(browser, "ann")
    browser.says(ALERT, 'the claim "groups", which your token lacks')

    run_block("keycloak-and-ldap.md", "grant_type", f"{PASSWORD}\n", **laptop)
    sts = boto3.client("sts", endpoint_url=ORIGIN, region_name="us-east-1")
    role = dict(RoleArn="arn:aws:iam::admin:role/analysts", RoleSessionName="ann")
    token = Path("laptop/token").read_text()
    assert refusal(sts.assume_role_with_web_identity, WebIdentityToken=token, **role) == "AccessDenied"
    sign_in(browser, "cid")
    browser.shows(".who", "cid as analysts")
    print("a person who was removed from the group loses the sessions and gets no new ones, but the others do")


if not any(Path(sys.argv[1]).glob("keycloak-*/bin/kc.sh")):
    (archive,) = Path(sys.argv[1]).glob("keycloak-*.tar.gz")
    subprocess.run(["tar", "xzf", archive, "-C", sys.argv[1]], check=True)
(launcher,) = Path(sys.argv[1]).glob("keycloak-*/bin/kc.sh")
directory, keycloak = Directory(), Keycloak(launcher.parents[1])
s3 = here().s3
for bucket in "logs", "private", "reports":
    s3.create_bucket(Bucket=bucket)
s3.put_object(Bucket="logs", Key="today.log", Body=b"")
follow_recipe()
with chromium() as tab:
    people(tab)
    command_line_and_ended_access(tab)
