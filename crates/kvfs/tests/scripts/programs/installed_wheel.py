"""Installs the wheel without root and Rust, and runs the fixture of the manual with it.

The argument is the directory into which `cargo xtask wheel` has packed the binary `KVFS`.
The release workflow runs this script too.
"""

import filecmp
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

PAGE = Path(os.environ["MANUAL"]) / "operations/use/use-kvfs-in-tests.md"

# The user and group that replace root.
NOBODY = 65534

# Each session stays in this test until the other one has stored its file, so both servers run.
TWO_SESSIONS = """
import os
import time
from pathlib import Path


def test_has_its_own_store(s3, s3_endpoint):
    own, other = os.environ["SESSIONS"].split()
    content = os.urandom(5 << 20)
    s3.create_bucket(Bucket="same")
    s3.put_object(Bucket="same", Key="file", Body=content)

    Path(f"{own}.endpoint").write_text(s3_endpoint)
    deadline = time.monotonic() + 120
    while not Path(f"{other}.endpoint").exists():
        assert time.monotonic() < deadline, "the other session has no server"
        time.sleep(0.05)
    assert s3.get_object(Bucket="same", Key="file")["Body"].read() == content
"""


def run(home: Path, *command: str | Path, **variables: str) -> str:
    """Runs a command without root. Its `PATH` has only the virtual environment, so no Rust."""
    user = NOBODY if os.geteuid() == 0 else None
    done = subprocess.run(
        command,
        cwd=home,
        env={"HOME": str(home), "PATH": str(home / "venv/bin"), **variables},
        user=user,
        group=user,
        extra_groups=[] if user else None,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def install(home: Path, wheel: Path) -> None:
    run(home, sys.executable, "-m", "venv", "venv")
    assert run(home, "python", "-c", "import os; print(os.geteuid())") != "0"
    run(home, "pip", "install", "--no-index", wheel)

    is_same = filecmp.cmp(home / "venv/bin/kvfs", os.environ["KVFS"], shallow=False)
    assert is_same, "the wheel has another binary"
    (licences,) = home.glob("venv/lib/*/site-packages/kvfs-*.dist-info/licenses")
    assert "Apache License" in (licences / "LICENSE").read_text()
    assert "\ntokio v" in (licences / "THIRD-PARTY-NOTICES").read_text()
    print(f"pip installs {wheel.name} without root and Rust")


def run_with_uvx(home: Path, wheel: Path) -> None:
    version = run(home, "kvfs", "--version")
    # Otherwise uvx could run the program that pip has installed.
    run(home, "pip", "uninstall", "--yes", "kvfs")

    # uvx needs a Python outside of a virtual environment, and `PATH` has none.
    uvx = ["uvx", "--offline", "--python", sys.executable]
    assert run(home, *uvx, "--from", wheel, "kvfs", "--version") == version
    print(f"uvx runs {version}")


def run_two_sessions(home: Path) -> None:
    fixture, example = re.findall(r"^```python\n(.*?)^```$", PAGE.read_text(), re.M | re.S)
    (home / "conftest.py").write_text(fixture)
    (home / "test_page.py").write_text(example + TWO_SESSIONS)

    def run_session(own: str, other: str) -> str:
        command = ["pytest", "--quiet", f"--basetemp={own}", "test_page.py"]
        return run(home, *command, SESSIONS=f"{own} {other}")

    with ThreadPoolExecutor(2) as pool:
        for output in pool.map(run_session, "ab", "ba"):
            assert "2 passed" in output, output

    for session in "ab":
        port = int((home / f"{session}.endpoint").read_text().rpartition(":")[2])
        with socket.socket() as probe:
            assert probe.connect_ex(("127.0.0.1", port)) != 0, "the fixture left its server running"
    print("two sessions of pytest store and read files at once, each on its own server")


def main() -> None:
    (packed,) = Path(sys.argv[1]).glob("kvfs-*.whl")

    # The other user must be able to read all files, and may have no access to the checkout.
    os.umask(0o022)
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        if os.geteuid() == 0:
            os.chown(home, NOBODY, NOBODY)
        wheel = shutil.copyfile(packed, home / packed.name)

        install(home, wheel)
        run(home, "pip", "install", "pytest", "boto3", "uv")
        run_two_sessions(home)
        run_with_uvx(home, wheel)


main()
