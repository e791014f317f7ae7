"""Runs the programs of a directory in `sdks` with the settings of the manual, over HTTP and with a private CA.

The arguments are the name of that directory, and either the compiled Go program or a file with Java's class path.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import boto3
from stores import KVFS, operate, running

PROJECT, BUILT = sys.argv[1:3]
SOURCES = Path(__file__).resolve().parent.parent / "sdks"
PAGE = Path(os.environ["MANUAL"], "operations/use/java-and-go.md").read_text()
CERTIFICATES = Path("certificates").resolve()

Variables = dict[str, str]


def isolate() -> None:
    """Starts this script again in a network of its own, so that a client with a wrong setting cannot reach AWS."""
    if "inside" not in sys.argv:
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv, "inside"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def blocks(language: str) -> list[str]:
    found = re.findall(f"```{language}\n(.*?)```", PAGE, re.S)
    assert found, f"the manual has no block of {language}"
    return found


def check_quotes(language: str) -> None:
    """Fails unless the programs contain the manual's code."""
    code = " ".join(word for path in (SOURCES / PROJECT).glob(f"*.{language}") for word in path.read_text().split())
    for block in blocks(language):
        assert " ".join(block.split()) in code, f"no program contains this code of the manual:\n{block}"


def kvfs(*arguments: str) -> Variables:
    return json.loads(operate(*arguments, "--output", "json", directory="."))


def java(*classes: str) -> list[list[str]]:
    """Compiles the Java programs, and returns the commands that run them."""
    class_path = f"{Path(BUILT).read_text().strip()}:."
    sources = [SOURCES / "Checks.java", *(SOURCES / PROJECT).glob("*.java")]
    subprocess.run(["javac", "-proc:none", "-cp", class_path, "-d", ".", *sources], check=True)
    return [["java", "-cp", class_path, f"sdks.{name}"] for name in classes]


def trust_in_java() -> Variables:
    """Runs the manual's commands for a private CA, and returns the variables that they export."""
    (block,) = blocks("console")
    script = re.sub(r"^\$ ", "", block, flags=re.M) + "env -0"
    exported = subprocess.check_output(["sh", "-ec", script], cwd=CERTIFICATES, text=True)
    return dict(line.split("=", 1) for line in exported.split("\0") if line)


def prepare_hadoop(endpoint: str, owner: Variables) -> None:
    """Writes the manual's properties, and creates the role and the bucket policy that the program expects."""
    for name, block in zip(["core-site.xml", "role.xml"], blocks("xml"), strict=True):
        Path(name).write_text(f"<configuration>{block.replace('http://127.0.0.1:9000', endpoint)}</configuration>")

    def policy(*statements: dict[str, object]) -> str:
        return json.dumps(dict(Version="2012-10-17", Statement=statements))

    session = boto3.Session(owner["AWS_ACCESS_KEY_ID"], owner["AWS_SECRET_ACCESS_KEY"], region_name="us-east-1")
    iam, s3 = (session.client(it, endpoint_url=endpoint, verify=str(CERTIFICATES / "ca.pem")) for it in ("iam", "s3"))
    user = {"AWS": "arn:aws:iam::admin:user/app"}
    trust = policy(dict(Effect="Allow", Principal=user, Action="sts:AssumeRole"))
    iam.create_role(RoleName="jobs", AssumeRolePolicyDocument=trust)
    permissions = policy(dict(Effect="Allow", Action="s3:*", Resource=["arn:aws:s3:::app", "arn:aws:s3:::app/jobs*"]))
    iam.put_role_policy(RoleName="jobs", PolicyName="jobs", PolicyDocument=permissions)
    acls = dict(Effect="Allow", Principal=user, Action="s3:PutObjectAcl", Resource="arn:aws:s3:::app/acls/*")
    kept = dict(Effect="Deny", Principal=user, Action="s3:DeleteObjectVersion", Resource="arn:aws:s3:::app/kept/*")
    s3.put_bucket_policy(Bucket="app", Policy=policy(acls, kept))


def run_programs(endpoint: str, trust: Variables) -> list[str]:
    """Sets up the running store as the manual does, and runs the programs. Returns the errors of those that fail."""
    kvfs("ready", "--wait", "120s")
    kvfs("bucket", "create", "app")
    printed = operate("user", "add", "app", "--write", "app", "--format", "env", directory=".")
    # With an IP address, the SDKs would choose path-style addresses by themselves.
    variables = os.environ | trust | dict(re.findall(r"export (\w+)=(.*)", printed)) | {"AWS_ENDPOINT_URL": endpoint}
    owner = kvfs("keys", "env")

    if PROJECT == "java":
        check_quotes("java")
        commands = java("SdkV1", "SdkV2", "SdkV2Crt")
    elif PROJECT == "hadoop":
        prepare_hadoop(endpoint, owner)
        commands = java("S3a")
    else:
        check_quotes("go")
        partner = kvfs("keys", "create", "partner")
        variables |= dict(OWNER_KEY=owner["AWS_ACCESS_KEY_ID"], OWNER_SECRET=owner["AWS_SECRET_ACCESS_KEY"])
        variables |= dict(PARTNER_KEY=partner["id"], PARTNER_SECRET=partner["secret"])
        commands = [[BUILT]]

    print(endpoint, flush=True)
    runs = [subprocess.run(it, env=variables, stderr=subprocess.PIPE, text=True, check=False) for it in commands]
    return [f"{run.args[-1]} at {endpoint}:\n{run.stderr}" for run in runs if run.returncode != 0]


def with_store(scheme: str, settings: Variables, trust: Variables) -> list[str]:
    """Runs the programs against a new server with these settings, in a directory of their own."""
    os.mkdir(scheme)
    with contextlib.chdir(scheme), running([KVFS, "server"], env=os.environ | settings, log="server.log"):
        return run_programs(f"{scheme}://localhost:9000", trust)


isolate()
operate("certs", "dev", str(CERTIFICATES), directory=".")
trust = {"AWS_CA_BUNDLE": str(CERTIFICATES / "ca.pem")} if PROJECT == "go" else trust_in_java()
errors = with_store("http", {}, {}) + with_store("https", {"KVFS_TLS_DIR": str(CERTIFICATES)}, trust)
assert not errors, "\n".join(errors)
