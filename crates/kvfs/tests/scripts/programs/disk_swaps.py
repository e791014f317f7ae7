"""Disks with real file systems are exchanged in running servers, while clients keep writing.

The arguments are a layout of `swap_sites`, and then names of scenarios. Without a name, all scenarios run. Each gets a
new store. In each, no server may restart, no acknowledged object may be lost, and the status must return to `safe`.
"""

import itertools
import os
import sys
from pathlib import Path

import image
import machines
import swap_sites
from devices import Device, HangingDevice, UnsyncableDevice, run, snapshot, unmount, unmount_lazily
from stores import until
from swap_sites import Server, Site

SCENARIOS = {}


def scenario(kind):
    """Declares a scenario, whose store begins with devices of this kind."""
    return lambda function: SCENARIOS.setdefault(function.__name__, (kind, function))[1]


def fail_and_unmount(slot):
    slot.device.fail()
    slot.until_unused()
    until(lambda: unmount(slot.point))
    slot.site.load.advance()
    assert not os.listdir(slot.point), "the server has written to the bare mount point"


def disk_of_another_store(slot):
    """Returns a device that another store has filled. Its server has the same name, and the disk the same number."""
    number = list(slot.server.devices).index(slot.point)
    other = Server("other", number + 1, Device, KVFS_NAME=slot.server.name)
    other.settings["KVFS_CLUSTER_SECRET"] = "fedcba9876543210" * 4
    load = swap_sites.Load([other.start().ready().store()])
    with load.running():
        pass
    other.stop()
    point, device = list(other.devices.items())[-1]
    assert unmount(point)
    until(device.is_released)
    return device


@scenario(Device)
def fails(site):
    slot = site.slots()[0]
    fail_and_unmount(slot)
    slot.mount(Device())
    slot.until_refilled()
    # Scripts that were written for a release that needs this command still run it.
    slot.succeeds("replace")


@scenario(Device)
def all_fail_in_turn(site):
    """In the end, the first objects exist only because each new disk was really refilled."""
    for nth, slot in enumerate(site.slots()):
        fail_and_unmount(slot)
        slot.mount(Device())
        if nth % 2 and isinstance(slot.server, swap_sites.MinioServer):
            (slot.point / "minio").mkdir(exist_ok=True)
        slot.until_refilled()


@scenario(HangingDevice)
def hangs(site):
    slot = site.slots()[0]
    old = slot.device
    with old.hanging():
        slot.until_unused()
        site.until("it advises `umount -l`", lambda status: f"`umount -l {slot.point}`" in slot.advice(status))
        unmount_lazily(slot.point)
        slot.mount(Device())
        slot.until_refilled()
    # The old disk responds again, and its operations end.
    until(old.is_released)
    site.load.advance()


@scenario(HangingDevice)
def late_operations(site):
    """The next disk has the same directories as the old one, and is not accepted. So each change of it is an error."""
    slot = site.slots()[0]
    old, foreign = slot.device, disk_of_another_store(slot)
    if isinstance(slot.server, swap_sites.MinioServer):
        foreign.mount(Path("staging").absolute())
        run("sh", "-c", "cd staging && mkdir minio && mv kvfs* minio")
        assert unmount("staging")
        until(foreign.is_released)

    with old.hanging():
        slot.until_unused()
        unmount_lazily(slot.point)
        slot.mount(foreign)
        before = snapshot(slot.point)
    until(old.is_released)
    slot.stays_unused()
    assert snapshot(slot.point) == before

    until(lambda: unmount(slot.point))
    slot.mount(Device())
    slot.until_refilled()


@scenario(Device)
def is_detached(site):
    slot = site.slots()[0]
    assert not unmount(slot.point), "a disk in use was not busy"
    slot.succeeds("detach")
    assert unmount(slot.point), "the disk is still busy after the command"
    slot.until_unused()

    until(slot.device.is_released)
    slot.mount(slot.device)
    before = snapshot(slot.point)
    slot.stays_unused()
    assert snapshot(slot.point) == before
    assert f"kvfs disk attach {slot.name}" in slot.advice(site.last_status), site.last_status
    slot.succeeds("attach")
    slot.until_returned()


@scenario(Device)
def goes_missing(site):
    slot = site.slots()[0]
    unmount_lazily(slot.point)
    slot.until_unused()
    until(slot.device.is_released)
    assert not os.listdir(slot.point), "the server has written to the bare mount point"
    slot.mount(slot.device)
    slot.until_returned()


@scenario(Device)
def changes_its_device(site):
    """Otherwise, the disk would seem to share a device with the next disk that gets its former name."""
    slot = site.slots()[0]

    def look():
        return run("findmnt", "--noheadings", "--output=SOURCE", slot.point), slot.node(site.until_safe())["pool"]

    old_name, old_pool = look()
    # Further devices take the free names, until the disk gets another one.
    for nth in itertools.count():
        unmount_lazily(slot.point)
        slot.until_unused()
        until(slot.device.is_released)
        Device().mount(Path(f"other{nth}").absolute())
        slot.mount(slot.device)
        name, pool = look()
        if name != old_name:
            break
    assert pool != old_pool


@scenario(Device)
def is_copied_over(site):
    """The manual warns against copying the old disk onto the new one, and names the command that repairs the damage."""
    slot = site.slots()[0]
    old = slot.device
    site.load.advance(40)
    slot.succeeds("detach")
    until(lambda: unmount(slot.point))
    until(old.is_released)
    slot.mount(Device())
    slot.until_refilled()

    run("cp", "-a", f"{old.mount(Path('old').absolute()).point}/.", slot.point)
    repaired = site.until_safe()["repair"]["bytes"]
    until(lambda: slot.server.command("repair", "check").returncode == 0)
    assert site.until_safe()["repair"]["bytes"] > repaired, "the check has found no damage"


@scenario(UnsyncableDevice)
def sync_fails(site):
    """The page cache can hide what a failed sync has lost, so the disk returns only by an unmount and a command."""
    slot = site.slots()[0]
    slot.device.fail()
    slot.until_unused()
    slot.device.mend()
    slot.stays_unused()
    assert slot.command("attach").returncode != 0, "the disk has returned without an unmount"

    until(lambda: unmount(slot.point))
    until(slot.device.is_released)
    slot.stays_unused()
    slot.device.check()
    slot.mount(slot.device)
    slot.stays_unused()
    assert f"kvfs disk attach {slot.name}" in slot.advice(site.last_status), site.last_status
    slot.succeeds("attach")
    slot.until_returned()


@scenario(Device)
def wrong_disks(site):
    """The server neither accepts nor changes anything but an empty file system at the mount point."""
    slot = site.slots()[0]
    foreign, used = disk_of_another_store(slot), Device().mount(Path("staging").absolute())
    Path("staging/holidays.jpg").write_text("a photo")
    assert unmount("staging")
    Path("directory").mkdir()

    def is_left_alone():
        before = snapshot(slot.point)
        slot.stays_unused()
        assert snapshot(slot.point) == before

    fail_and_unmount(slot)
    is_left_alone()
    for device in foreign, used:
        until(device.is_released)
        slot.mount(device)
        is_left_alone()
        until(lambda: unmount(slot.point))

    # A container sees such a mount if the host has not mounted the disk.
    run("mount", "--bind", "directory", slot.point)
    is_left_alone()
    until(lambda: unmount(slot.point))

    # A mounted parent proves nothing, even if it is otherwise empty, because it can be a partition of the system.
    Device().mount(slot.point.parent)
    (slot.point / "minio" if isinstance(slot.server, swap_sites.MinioServer) else slot.point).mkdir(parents=True)
    is_left_alone()
    until(lambda: unmount(slot.point.parent))

    slot.mount(Device())
    slot.until_refilled()


def play(layout, name):
    kind, function = SCENARIOS[name]
    servers = getattr(swap_sites, layout)(kind)
    try:
        site = Site(servers)
        with site.load.running():
            function(site)
        site.until_safe()
        site.check()
        print(f"{layout} {name}: {len(site.load.acknowledged)} objects")
    except BaseException:
        for server in servers:
            print(f"{layout} {name}, the log of {server.name}:\n{server.log()[-5000:]}", file=sys.stderr)
        raise
    finally:
        for server in servers:
            server.kill()
    for server in servers:
        for point in server.devices:
            unmount_lazily(point)


image.isolate()
machines.isolate()
LAYOUT, *NAMES = [word for word in sys.argv[1:] if word not in ("namespaces", "inside")]
HOME = Path.cwd()
for name in NAMES or SCENARIOS:
    (HOME / name).mkdir()
    os.chdir(HOME / name)
    play(LAYOUT, name)
