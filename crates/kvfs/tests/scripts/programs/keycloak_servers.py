"""Starts OpenLDAP with a few people, and Keycloak with an empty realm. Both listen only on loopback."""

import atexit
import json
import os
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from stores import free_address, start_server, until

SUFFIX = "dc=example,dc=org"
BIND_DN, BIND_PASSWORD = f"cn=keycloak,{SUFFIX}", "the password of Keycloak"
PASSWORD = "a password: 100% + more"
GROUPS = {"analysts": ["ann", "cid"], "storage-admins": ["bob"], "guests": ["eve"]}


def dn_of(person: str) -> str:
    return f"uid={person},ou=people,{SUFFIX}"


class Directory:
    """OpenLDAP with the `GROUPS` and their members."""

    def __init__(self) -> None:
        self.url = f"ldap://{free_address()}"
        os.mkdir("ldap")
        schemas = "".join(f"include /etc/ldap/schema/{it}.schema\n" for it in ("core", "cosine", "inetorgperson"))
        Path("slapd.conf").write_text(
            f"{schemas}modulepath /usr/lib/ldap\nmoduleload back_mdb\ndatabase mdb\nsuffix {SUFFIX}\n"
            f'rootdn {BIND_DN}\nrootpw "{BIND_PASSWORD}"\ndirectory {os.path.abspath("ldap")}\n'
        )
        start_server(["/usr/sbin/slapd", "-d", "0", "-f", "slapd.conf", "-h", self.url], log="slapd.log")

        until(lambda: self.change(f"dn: {SUFFIX}\nobjectClass: domain\ndc: example\n"))
        for unit in "people", "groups":
            self.change(f"dn: ou={unit},{SUFFIX}\nobjectClass: organizationalUnit\nou: {unit}\n")
        for group, members in GROUPS.items():
            for name in members:
                self.change(
                    f"dn: {dn_of(name)}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: {name}\nsn: {name}\n"
                    f"mail: {name}@example.org\nuserPassword: {PASSWORD}\n"
                )
            listed = "".join(f"member: {dn_of(it)}\n" for it in members)
            self.change(f"dn: cn={group},ou=groups,{SUFFIX}\nobjectClass: groupOfNames\ncn: {group}\n{listed}")

    def change(self, ldif: str) -> bytes:
        command = ["ldapmodify", "-a", "-x", "-H", self.url, "-D", BIND_DN, "-w", BIND_PASSWORD]
        return subprocess.check_output(command, input=ldif.encode(), stderr=subprocess.STDOUT)

    def remove_member(self, group: str, person: str) -> None:
        self.change(f"dn: cn={group},ou=groups,{SUFFIX}\nchangetype: modify\ndelete: member\nmember: {dn_of(person)}\n")


class Keycloak:
    """Keycloak with the realm `staff`. The name and the password of its administrator are `admin`."""

    def __init__(self, home: Path) -> None:
        address = free_address()
        self.url = f"http://{address}"
        variables = dict(KC_BOOTSTRAP_ADMIN_USERNAME="admin", KC_BOOTSTRAP_ADMIN_PASSWORD="admin")
        command = [home / "bin/kc.sh", "start-dev", "--http-host=127.0.0.1", f"--http-port={address.split(':')[1]}"]
        process = start_server(command, log="keycloak.log", env=os.environ | variables)
        # The launcher passes SIGTERM on to Java, which would survive its SIGKILL. Handlers run in reverse order.
        atexit.register(process.wait)
        atexit.register(process.terminate)
        # The first start builds Keycloak, which can take longer than `until` waits.
        while "Listening on" not in (log := Path("keycloak.log").read_text()):
            assert process.poll() is None, log
            time.sleep(0.5)
        until(self.admin_token)
        self.call("/realms", dict(realm="staff", enabled=True))

    def admin_token(self) -> str:
        form = b"grant_type=password&client_id=admin-cli&username=admin&password=admin"
        with urllib.request.urlopen(f"{self.url}/realms/master/protocol/openid-connect/token", form) as response:
            return str(json.load(response)["access_token"])

    def call(self, path: str, document: Any = None) -> Any:
        """Returns a document of the admin API. With `document`, creates it and returns its id."""
        headers = {"authorization": f"Bearer {self.admin_token()}", "content-type": "application/json"}
        request = urllib.request.Request(f"{self.url}/admin{path}", document and json.dumps(document).encode(), headers)
        try:
            with urllib.request.urlopen(request) as response:
                return response.headers["location"].rsplit("/", 1)[1] if document else json.load(response)
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{path}: {error.code} {error.read()!r}") from None
