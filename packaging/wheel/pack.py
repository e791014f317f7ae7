"""Zips a directory as a wheel, and adds the file RECORD: `pack.py DIRECTORY WHEEL`.

`cargo xtask wheel` fills the directory. The same files always give the same wheel.
"""

import base64
import hashlib
import stat
import sys
import zipfile
from pathlib import Path


def pack(tree: Path, wheel: Path) -> None:
    (info,) = tree.glob("*.dist-info")
    record = f"{info.name}/RECORD"
    lines = []
    with zipfile.ZipFile(wheel, "w") as archive:
        for path in sorted(filter(Path.is_file, tree.rglob("*"))):
            name = path.relative_to(tree).as_posix()
            content = path.read_bytes()
            add(archive, name, content)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest())
            lines.append(f"{name},sha256={digest.decode().rstrip('=')},{len(content)}\n")
        add(archive, record, "".join([*lines, f"{record},,\n"]).encode())


def add(archive: zipfile.ZipFile, name: str, content: bytes) -> None:
    entry = zipfile.ZipInfo(name)
    # pip makes a program executable only if its entry is a regular file with such a mode.
    mode = 0o755 if ".data/scripts/" in name else 0o644
    entry.external_attr = (stat.S_IFREG | mode) << 16
    archive.writestr(entry, content, zipfile.ZIP_DEFLATED)


if __name__ == "__main__":
    pack(Path(sys.argv[1]), Path(sys.argv[2]))
