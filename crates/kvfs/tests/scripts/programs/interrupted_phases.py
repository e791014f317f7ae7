"""Stores that were killed in each phase of a recovery or a restore. The same command must finish them.

golden namespaces [long]        This version finishes some of the golden stores, or all of them.
write namespaces PATH [CASE…]   Writes these cases, or all, with the binary in `KVFS`. This needs strace.

A golden server has stored the addresses of the others. In network namespaces, they are the same in every run.
"""

import contextlib
import json
import os
import shutil
import sys
import tarfile
import tomllib
from dataclasses import dataclass
from pathlib import Path

import machines
import stores
from offsite_server import SECRET, Server, prepare_directory
from stores import KVFS, refusal, until

GOLDEN = Path(__file__).parents[2] / "formats/phases"
# The archive of release 0.9.0, whose rollbacks have kept no revocations.
WITHOUT_REVOCATIONS = "7e581831.tar.xz"
OBJECTS = {"kept": b"kept" * 2000, "second": b"second" * 2000}
LATER = {"later": b"later" * 2000}
PASSWORD = "the-password-of-ann"

RECOVERY = "cluster recover"
ROLLBACK = "cluster recover --from ../target --rollback"
NEW_SERVERS = "cluster recover --from ../target"
FILE_ROLLBACK = "cluster recover --from ../backup.kvfs --rollback"
META_RESTORE = "meta restore --from ../backup.kvfs --data-dir kvfs-data/meta --force"

# The files and folders of a job, none of which may outlast it.
TEMPORARY = ["meta.planned", "meta.uploaded", "meta.staged", "meta.next", "meta/restoring", "meta/tables.new"]


@dataclass
class Case:
    """A command, and the moment at which it is interrupted. All paths are relative to the data directory."""

    command: str
    servers: int
    # The job is killed just before it renames this path.
    before_renaming: str | None
    # The paths that the host of the job must have then.
    leaves: str
    # Whether the servers start once more after that, and install the new metadata.
    is_installed: bool = False
    # Whether the operator has lost the backup file since.
    is_file_gone: bool = False

    @property
    def is_committed(self):
        return self.is_installed or "meta.next" in self.leaves


CASES = {
    "recovery-staged": Case(RECOVERY, 1, "meta.planned/meta", "meta.planned/meta/tables.redb"),
    "recovery-committing": Case(RECOVERY, 1, "meta.staged", "meta.staged/tables.redb"),
    "recovery-committed": Case(RECOVERY, 1, "meta.next", "meta.next/tables.redb"),
    "recovery-held": Case(RECOVERY, 1, "meta.next", "meta/tables.redb", is_installed=True),
    "rollback-staging": Case(ROLLBACK, 1, "meta.uploaded/meta/tables.new", "meta.uploaded/*.kvfs"),
    "rollback-promised": Case(ROLLBACK, 3, "meta.uploaded/meta", "meta.uploaded/meta/tables.redb"),
    "rollback-committed": Case(ROLLBACK, 3, "meta", "meta.next/tables.redb meta/tables.redb"),
    "rollback-installing": Case(ROLLBACK, 1, "meta.next", "meta.next/tables.redb meta.before-*"),
    "rollback-filling": Case(ROLLBACK, 1, "meta.next", "meta.before-*", is_installed=True),
    "new-server-filling": Case(NEW_SERVERS, 1, "meta.next", "meta/tables.redb", is_installed=True),
    "meta-restore-marked": Case(META_RESTORE, 1, "meta/tables.redb", "meta/restoring meta/tables.redb"),
    "meta-restore-moved": Case(META_RESTORE, 1, "meta/tables.new", "meta/restoring meta/before-*/tables.redb"),
    "file-filling": Case(FILE_ROLLBACK, 1, "meta.next", "meta.before-*", is_installed=True),
    "file-gone": Case(FILE_ROLLBACK, 1, "meta.next", "meta.before-*", is_installed=True, is_file_gone=True),
    "file-held": Case(FILE_ROLLBACK, 1, None, "meta.before-*", is_installed=True),
}

# The cases that the short test finishes.
SHORT = {"recovery-staged", "recovery-held", "rollback-committed", "meta-restore-moved", "file-gone"}


def data_dir(server):
    return Path(server.name, "kvfs-data")


def servers_of(case):
    """Returns the servers of a case, with its settings and with empty logs."""
    site = SERVERS[: case.servers]
    for server in site:
        server.settings.pop("KVFS_AWAIT_RESTORE", None)
        server.settings.pop("KVFS_JOIN", None)
        if len(site) > 1:
            server.settings["KVFS_JOIN"] = ",".join(other.place.cluster for other in site)
        Path(f"{server.name}.log").write_text("")
    return site


def start(site):
    for server in site:
        server.start()
    for server in site:
        until(lambda server=server: server.send("GET", "/healthz") and (data_dir(server) / "client.toml").exists())


def put(server, objects):
    for key, body in objects.items():
        server.store().s3.put_object(Bucket="docs", Key=key, Body=body)


def create_store(case, site):
    """Leaves the store as it is just before the command."""
    first = site[0]
    start(site)
    for server in site:
        server.ready()
    first.store().s3.create_bucket(Bucket="docs")
    put(first, OBJECTS)
    first.run("user add ann --read docs --id ann-key --secret-env PASSWORD", PASSWORD=PASSWORD)
    if len(site) > 1:
        first.until_safe()

    if "target" in case.command:
        first.add()
        first.pull()
        first.store().s3.delete_object(Bucket="docs", Key="second")
        first.run("gc --apply")
    elif case.command != RECOVERY:
        first.run("meta backup --out ../backup.kvfs")
    put(first, LATER)
    first.run("keys disable ann-key")

    if case.command == RECOVERY:
        first.until("the disks have a backup", lambda status: status["backup_age_seconds"] is not None, "status")
        first.stop()
        shutil.rmtree(data_dir(first))
        start(site)
    elif case.command == NEW_SERVERS:
        first.destroy()
        first.settings["KVFS_AWAIT_RESTORE"] = "true"
        start(site)
    elif case.command == META_RESTORE:
        first.stop()


def killer(server, name):
    """Returns a command that kills its tracee just before that renames a path of the data directory."""
    calls = "rename,renameat,renameat2"
    paths = [f"--trace-path={path / name}" for path in (Path("kvfs-data"), data_dir(server).absolute())]
    return ["strace", "-f", *paths, f"--trace={calls}", f"--inject={calls}:error=EIO:signal=KILL"]


def interrupt(case, site):
    """Runs the command on the first server, and kills its job, the command and all servers."""
    host = site[0]
    options = dict(cwd=host.name, env=os.environ | dict(KVFS_CLUSTER_SECRET=SECRET), log=f"{host.name}.log")
    command = [*host.place.prefix, KVFS, *case.command.split()]
    if case.before_renaming is None:
        host.with_secrets(case.command)
    elif case.command == META_RESTORE:
        assert stores.start_server([*killer(host, case.before_renaming), *command], **options).wait(120) == -9
    else:
        with stores.running([*killer(host, case.before_renaming), f"--attach={host.process.pid}"], **options):
            until(lambda: " attached" in host.log())
            with stores.running(command, **options):
                assert host.process.wait(120) == -9, host.log()
    for server in site:
        server.kill()


def install(case, site):
    """Starts the servers until they use the new metadata."""
    start(site)
    if case.command == RECOVERY:
        site[0].until("deletes are on hold", lambda status: "recovered" in (status["hold_deletes"] or ""), "status")
    elif case.before_renaming:
        site[0].until("data is missing", lambda status: "fill-needed" in json.dumps(status["warnings"]), "status")
    for server in site:
        server.kill()


def check_phase(case, site):
    """Checks that the files of the stopped servers are in the phase of their case."""
    host, *others = site
    for pattern in case.leaves.split():
        assert list(data_dir(host).glob(pattern)), f"{pattern} is missing\n{host.log()}"
    assert (data_dir(host) / "meta.next").exists() == ("meta.next" in case.leaves)
    for server in others:
        promise = tomllib.loads((data_dir(server) / "server.toml").read_text())["generations"]["promise"]
        assert promise["server"] == host.name, promise


def clear(site):
    for server in site:
        server.destroy()
    shutil.rmtree("target", ignore_errors=True)
    Path("backup.kvfs").unlink(missing_ok=True)


def without_reserves(entry):
    """Leaves out the reserves of space, which servers and backups create again."""
    return None if entry.name.endswith(("/ballast", "/reserve", "/spare")) else entry


def write_golden(path, *names):
    with tarfile.open(path, "x:xz", preset=9) as archive:
        for name in names or CASES:
            case = CASES[name]
            site = servers_of(case)
            create_store(case, site)
            interrupt(case, site)
            if case.is_installed:
                install(case, site)
            check_phase(case, site)
            if case.is_file_gone:
                Path("backup.kvfs").unlink()
            for part in [*(server.name for server in site), "target", "backup.kvfs"]:
                with contextlib.suppress(FileNotFoundError):
                    archive.add(part, f"{name}/{part}", filter=without_reserves)
            clear(site)
            print(f"{name} is written", flush=True)


def finish_recovery(case, site):
    first = site[0]
    start(site)
    if case.is_committed:
        first.until("deletes are on hold", lambda status: status["hold_deletes"], "status")
        assert "`kvfs cluster recover`" in first.run("cluster resume", 4)
    report = first.run(case.command)
    assert report["outcome"] == "recovered" and not report["has_lost_objects"], report
    assert report["source"] == (None if case.is_committed else "disks"), report


def finish_restore(case, site):
    first = site[0]
    if case.command == NEW_SERVERS:
        first.settings["KVFS_AWAIT_RESTORE"] = "true"
    start(site)
    is_complete = case.before_renaming is None
    if not case.is_committed:
        for server in site:
            server.ready().has(LATER)
    elif is_complete:
        first.ready().has(OBJECTS)
    else:
        advice = "`kvfs cluster recover`" if case.command == FILE_ROLLBACK else "kvfs cluster recover --from TARGET"
        first.until(f"the status advises {advice}", lambda status: advice in json.dumps(status), "status")
        assert first.send("GET", "/docs/kept", token="root")[0] == 503

    if case.is_file_gone:
        shown = first.execute(RECOVERY).stdout
        assert "finish the rollback to a backup file" in shown and "run `kvfs cluster resume`" in shown, shown
    else:
        report = first.with_secrets(case.command)
        assert report["outcome"] == ("already-restored" if is_complete else "restored"), report
        assert report["is_paused"] and not report["has_lost_objects"], report
        assert (report["plan"] is None) == case.is_committed, "only a restore that has not committed begins anew"
    resumed = first.run("cluster resume")
    assert resumed["rules_resumed"] and resumed["hold_released"], resumed


def finish_meta_restore(case, site):
    (server,) = site
    if (data_dir(server) / "meta/tables.redb").exists():
        assert "`kvfs meta restore` again" in server.refusal()
    else:
        # Without tables, the server waits as after the loss of its metadata. It must not begin an empty store.
        server.start()
        until(lambda: "no server with its metadata" in server.send("GET", "/readyz")[1])
        server.kill()
    assert server.with_secrets(case.command)["disabled_keys"] == ["ann-key"]
    server.start().ready().run("meta release-hold --force")


def knows_revocation(case, archive):
    """Returns whether the finished store can know that a key was disabled after its backup."""
    if case.command == ROLLBACK and case.is_committed:
        return archive.name != WITHOUT_REVOCATIONS
    return case.command != NEW_SERVERS


def check_finished(case, site, archive):
    expected = OBJECTS | LATER if case.command == RECOVERY else OBJECTS
    for server in site:
        server.ready().has(expected)
        assert [name for name in TEMPORARY if (data_dir(server) / name).exists()] == []
    first = site[0]
    listed = first.store().s3.list_objects_v2(Bucket="docs")["Contents"]
    assert {entry["Key"] for entry in listed} == set(expected), listed
    put(first, {"new": b"new"})
    site[-1].has({"new": b"new"})

    denial = refusal(first.store("ann-key", PASSWORD).s3.head_object, Bucket="docs", Key="kept")
    assert denial == ("403" if knows_revocation(case, archive) else None), denial
    assert first.run("status")["hold_deletes"] is None
    assert not first.warnings() & {"fill-needed", "rules-paused"}


def unpack(archive, names):
    """Unpacks the wanted cases, and returns the directory of each."""
    with tarfile.open(archive) as members:
        members.extractall(archive.name, (member for member in members if member.name.split("/")[0] in names))
    return sorted(Path(archive.name).glob("*"))


def golden(scale=None):
    wanted, finished = set(CASES) if scale == "long" else SHORT, set()
    for archive in sorted(GOLDEN.iterdir()):
        for directory in unpack(archive, wanted):
            case = CASES[directory.name]
            site = servers_of(case)
            for part in directory.iterdir():
                shutil.rmtree(part.name, ignore_errors=True)
                part.rename(part.name)
            check_phase(case, site)
            finish = {RECOVERY: finish_recovery, META_RESTORE: finish_meta_restore}.get(case.command, finish_restore)
            finish(case, site)
            check_finished(case, site, archive)
            clear(site)
            finished.add(directory.name)
            print(f"{directory} is finished", flush=True)
    assert finished == wanted, f"no archive has {wanted - finished}"


machines.isolate()
prepare_directory()
SERVERS = [Server(name) for name in "abc"]
scenario, *arguments = (word for word in sys.argv[1:] if word not in ("namespaces", "inside"))
{"golden": golden, "write": write_golden}[scenario](*arguments)
