"""A server that is backed up and restored, and the commands of its operator."""

import contextlib
import http.client
import json
import os
import subprocess
import tomllib
from pathlib import Path

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from machines import ROOT, Machine
from offsite_properties import noise
from stores import KVFS, until

SECRET, NEW_SECRET, MASTER_KEY = (noise(name, 32).hex() for name in ["secret", "new secret", "master key"])


def prepare_directory():
    """Creates the master key of all servers, and the directory of the site that pulls the backups."""
    os.mkdir("other-site")
    os.environ["TMPDIR"] = os.path.abspath("other-site")
    Path("master.key").write_text(MASTER_KEY)


class Server(Machine):
    """A machine with the secrets that the manual says to keep. Targets and key files are beside its directory."""

    def __init__(self, name, disks=1, joins=None, **settings):
        usual = dict(ROOT, KVFS_CLUSTER_SECRET=SECRET, KVFS_MASTER_KEY_FILE="../master.key")
        super().__init__(name, disks, **usual | settings)
        if joins:
            self.settings["KVFS_JOIN"] = joins.place.cluster

    def run(self, line, code=0, directory=None, **variables):
        """Returns the JSON of a command, or its error."""
        done = self.execute(f"{line} --output json", code, directory, **variables)
        return json.loads(done.stdout) if done.stdout else done.stderr

    def execute(self, line, code=0, directory=None, **variables):
        """Runs a command, checks its exit code, and returns the finished process."""
        done = subprocess.run(
            [*self.place.prefix, KVFS, *line.split()],
            cwd=directory or self.name,
            env=os.environ | variables,
            capture_output=True,
            text=True,
            timeout=240,
            check=False,
        )
        assert done.returncode == code, (
            f"{self.name}: kvfs {line}: {done.returncode} {done.stdout}{done.stderr}\n{self.log()[-3000:]}"
        )
        return done

    def with_secrets(self, line, code=0):
        return self.run(line, code, **{name: value for name, value in self.settings.items() if "SECRET" in name})

    def backup(self, line, code=0):
        return self.with_secrets(f"backup {line}", code)

    def add(self, name="target"):
        Path(f"{name}.key").write_text(self.execute(f"backup add {name}").stdout)

    def pull(self, target="../target", key="target", more="", code=0):
        """Adds a point from the other site, which has only the key file."""
        return self.run(
            f"backup run {target} --from http://{self.place.s3} --key ../{key}.key --once {more}", code, "other-site"
        )

    def newest_time(self, target="../target"):
        return self.backup(f"list {target}")["points"][-1]["time"]

    def recover(self, arguments="../target"):
        """Restores a backup into the running store, and returns the report."""
        report = self.with_secrets(f"cluster recover --from {arguments}")
        self.ready()
        return report

    def restore(self, arguments="../target"):
        """Starts this empty server, and restores a backup into it."""
        self.settings["KVFS_AWAIT_RESTORE"] = "true"
        self.start()
        until(Path(self.name, "kvfs-data/client.toml").exists)
        self.recover(arguments)
        return self

    def restore_metadata(self, arguments="../target"):
        """Starts this empty server with only the metadata of a backup, so that it waits for `kvfs backup fill`."""
        self.with_secrets(f"meta restore --data-dir kvfs-data/meta --from {arguments}")
        return self.start().until_fill_needed()

    def until_fill_needed(self):
        until(lambda: "backup fill" in self.send("GET", "/readyz")[1])
        assert self.send("GET", "/readyz")[0] == 503
        return self

    def fill(self, target="../target"):
        filled = self.backup(f"fill {target}")
        self.ready()
        return filled

    def warnings(self):
        return {warning["code"] for warning in self.run("status")["warnings"]}

    def send(self, method, path, body=b"", token=None):
        """Returns the status and the text of a response. The token `root` signs with that key."""
        request = AWSRequest(method, f"http://{self.place.s3}{path}", data=body)
        if token == "root":
            S3SigV4Auth(Credentials(*ROOT.values()), "s3", "us-east-1").add_auth(request)
        elif token:
            request.headers["Authorization"] = f"Bearer {token}"
        with contextlib.closing(http.client.HTTPConnection(self.place.s3, timeout=60)) as connection:
            connection.request(method, path, body, dict(request.headers))
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")

    def admin_token(self):
        return tomllib.loads(Path(self.name, "kvfs-data/client.toml").read_text())["admin_token"]

    def has(self, objects):
        s3 = self.store().s3
        for key, body in objects.items():
            assert s3.get_object(Bucket="docs", Key=key)["Body"].read() == body, key
