"""A block device of limited speed, like a cloud machine's. nbdkit serves it from memory."""

import fcntl
import os
import signal
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from tools.chaos.network import run
from tools.polling import wait_for

MB = 1_000_000
MB_PER_S = 60
QUEUE = {"nr_requests": "32", "max_sectors_kb": "256"}
SECTOR_BYTES = 512
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, struct.pack("I", 2)


class Disk:
    """It has an empty ext4. Its processes end with the caller's PID namespace."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        socket, image = folder / "socket", folder / "fuse/nbd"
        image.parent.mkdir(parents=True)
        export = ("--filter=rate", "memory", "16G", f"rate={8 * MB * MB_PER_S}")
        # Linux may first share the CPU among sessions, and a real disk needs none.
        start = partial(subprocess.Popen, start_new_session=True)
        ready = folder / "pid"  # The socket exists before it accepts connections.
        self._server = start(("nbdkit", "--foreground", "-P", ready, "--unix", socket, *export))
        wait_for(ready.exists, "nbdkit's PID file")
        start(("nbdfuse", "--connections=1", image.parent, "--unix", socket))
        wait_for(image.exists, "nbdfuse's file")
        attach = ("losetup", "--find", "--show", "--direct-io=on", image)
        self.device = Path(subprocess.check_output(attach, text=True).strip())
        # Linux defers this until the last close, so even a killed run frees the device.
        stack.enter_context(self.device.open("rb"))
        run("losetup", "--detach", str(self.device))
        self._sysfs = Path("/sys/block", self.device.name)
        for name, value in QUEUE.items():
            setting = self._sysfs / "queue" / name
            stack.callback(setting.write_text, setting.read_text())
            setting.write_text(value)
        run("mkfs.ext4", "-q", "-E", "nodiscard", str(self.device))

    def written_mb(self) -> float:
        return int((self._sysfs / "stat").read_text().split()[6]) * SECTOR_BYTES / MB

    def drop_unwritten(self, mount_point: Path) -> None:
        """The file system writes nothing more until it is mounted again."""
        descriptor = os.open(mount_point, os.O_RDONLY)
        try:
            if os.fstat(descriptor).st_dev != self.device.stat().st_rdev:
                raise ValueError(f"{mount_point} is not on {self.device}")
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH)
        finally:
            os.close(descriptor)

    def wait_until_unmounted(self) -> None:
        claim = partial(os.open, self.device, os.O_RDONLY | os.O_EXCL)
        os.close(wait_for(claim, f"the release of {self.device}", ignoring=(OSError,)))

    @contextmanager
    def stalled(self) -> Iterator[None]:
        self._server.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._server.send_signal(signal.SIGCONT)
