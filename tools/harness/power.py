"""Power cuts for the hosts of a database `Cluster`, which drop what was not synced. Needs root."""

import fcntl
import os
import struct
import subprocess

from tools.harness.databases import Host, kill_trees, wait_for

DISK_BYTES = 2 << 30
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, struct.pack("I", 2)
BOOT = """
mount -o loop,noinit_itable "$0/disk.img" "$0/disk"
chown --reference="$0" "$0/disk"
cat /proc/sys/kernel/random/uuid >"$0/boot_id"
mount --bind "$0/boot_id" /proc/sys/kernel/random/boot_id
exec "$@"
"""


def add_disk(host: Host) -> None:
    """Call before the first start. Each start is then a boot, and only the host sees its disk."""
    image = host.home / "disk.img"
    with image.open("wb") as file:
        file.truncate(DISK_BYTES)
    subprocess.run(("mkfs.ext4", "-q", image), check=True)
    host.data = host.home / "disk/data"
    host.data.parent.mkdir()
    host.prefix = ["unshare", "--mount", "sh", "-ec", BOOT, str(host.home)]


def cut_power(*hosts: Host) -> None:
    running = [host for host in hosts if host.running]
    # The descriptors keep the disks mounted, because unmounting would write everything.
    disks = [os.open(host.path(host.data.parent), os.O_RDONLY) for host in running]
    kill_trees(*(host.process for host in running))
    for host, disk in zip(running, disks, strict=True):
        try:
            if os.fstat(disk).st_dev == host.home.stat().st_dev:
                raise ValueError(f"{host} has no disk of its own: call add_disk")
            fcntl.ioctl(disk, EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH)
        finally:
            os.close(disk)
    queries = [("losetup", "--associated", host.home / "disk.img") for host in running]
    wait_for(lambda: not any(map(subprocess.check_output, queries)), "the disks are unmounted")
