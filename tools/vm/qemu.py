"""Starts the guests' QEMU processes.

Call it in a private network and PID namespace: the kernel removes all of it with the namespace.
"""

import os
import subprocess
from functools import cache
from pathlib import Path

from tools.vm.layout import BRIDGE, LOGS, NO_HOST_CLOCK, mac_address

QEMU = ("qemu-system-x86_64", "-nodefaults", "-display", "none", "-m", "1024")
ACCELERATORS = {"kvm": ("-accel", "kvm", "-cpu", "host"), "tcg": ("-accel", "tcg")}
KERNEL_OPTIONS = "root=/dev/vda console=ttyS0 quiet net.ifnames=0 mitigations=off norandmaps"
"""The last two speed up emulation: TCG translates a library again for each address that it has."""
KVM_PROBE_S = 6
"""A kernel boots in about a second with KVM, and in four without."""


@cache
def choose_accelerator(image: Path) -> str:
    """Boots the kernel until it misses its root file system. Inside another VM, /dev/kvm may open
    and still be unable to run a guest."""
    boot = ("-no-reboot", "-serial", "stdio", "-kernel", image / "kernel")
    try:
        probe = subprocess.run(
            (*QEMU, *ACCELERATORS["kvm"], *boot, "-append", "console=ttyS0 panic=-1"),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=KVM_PROBE_S,
        )
    except subprocess.TimeoutExpired:
        return "tcg"
    return "kvm" if b"Unable to mount root" in probe.stdout else "tcg"


def start_guest(directory: Path, number: int) -> None:
    """With a new disk. nN.qmp and nN.agent are the sockets of its monitor and guest agent."""
    name, image = f"n{number}", (directory / "image").resolve()
    accelerator, variables = choose_accelerator(image), {**os.environ, "TMPDIR": str(directory)}
    kernel_options = f"{KERNEL_OPTIONS} systemd.hostname={name}"
    command: tuple[str | Path, ...] = (
        *(*QEMU, *ACCELERATORS[accelerator], "-daemonize"),
        *("-rtc", f"clock={'vm' if number == NO_HOST_CLOCK else 'host'}"),
        *("-kernel", image / "kernel", "-initrd", image / "initrd", "-append", kernel_options),
        # Writes go to a temporary file, so that the guests can share the image.
        *("-drive", f"file={image / 'disk'},format=raw,if=virtio,snapshot=on"),
        *("-netdev", f"tap,id=net,ifname={name},script=no,downscript=no"),
        *("-device", f"virtio-net-pci,netdev=net,mac={mac_address(number)},romfile="),
        *("-device", "virtio-rng-pci", "-device", "virtio-serial-pci"),
        *("-chardev", f"socket,id=agent,path={name}.agent,server=on,wait=off"),
        *("-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"),
        *("-qmp", f"unix:{name}.qmp,server=on,wait=off"),
        *("-serial", f"file:{LOGS / name}-console.log"),
    )
    subprocess.run(command, cwd=directory, env=variables, check=True)
    subprocess.run(("ip", "link", "set", name, "master", BRIDGE, "up"), check=True)
