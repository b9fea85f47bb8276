"""Prepares a guest for a shortage of memory, and reads what its kernel has recorded of one."""

import re
from collections import Counter
from dataclasses import dataclass

from tools.vm.checks import eventually
from tools.vm.guest import Guest
from tools.vm.layout import ROOT
from tools.vm.virtual_machine import VirtualMachine

PREPARE = """
sudo install fill_memory.py /usr/bin/fill-memory
# The test's own commands must get through, and the kernel's log must hold all kills.
sudo choom -n -1000 -p "$(systemctl show --value --property MainPID qemu-guest-agent)"
sudo sysctl vm.oom_dump_tasks=0
test ! -e /swap || { sudo swapoff /swap; sudo rm /swap; }
"""
ADD_SWAP = """
sudo fallocate --length 256M /swap
sudo chmod 0600 /swap
sudo mkswap /swap
sudo swapon /swap
"""
DISK_IOPS, DISK_BYTES_PER_S = 500, 60_000_000
"""As on a cloud's cheap SSD."""
PROCESSES = r"""
cd /sys/fs/cgroup/system.slice
for unit in system-coord*.slice/*.service; do
  for pid in $(find "$unit" -name cgroup.procs -exec cat {} +); do
    awk -v unit="${unit#*/}" -v pid="$pid" '
      /^Name:/ { name = $2 } /^VmLck:/ { locked = $2 } /^VmSwap:/ { swapped = $2 }
      /^Max locked/ { limit = $5 }
      FILENAME ~ /oom_score_adj/ { score = $1 } FILENAME ~ /swap.max/ { swap = $1 }
      END { if (locked != "") print unit, name, limit, swap, pid, score, locked, swapped }
    ' /proc/$pid/{status,limits,oom_score_adj} "$unit/memory.swap.max" || test ! -e /proc/$pid
  done
done
"""


@dataclass(frozen=True)
class Process:
    """A process in one of coord's units, with the settings that the kernel applies to it."""

    unit: str
    name: str
    lock_limit: str
    swap_limit: str
    pid: int
    oom_score: int
    locked_kb: int
    swapped_kb: int

    def __str__(self) -> str:
        return (
            f"{self.unit} {self.name}: OOM score {self.oom_score}, "
            f"{self.locked_kb >> 10} MB of mappings locked (limit {self.lock_limit}), "
            f"{self.swapped_kb >> 10} MB swapped out (limit {self.swap_limit})"
        )


@dataclass(frozen=True)
class Evidence:
    """What has happened since `read_counters`."""

    victims: Counter[tuple[str, int]]
    """The OOM killer's, by name and OOM score."""
    stalled_s: float
    """How long some process has waited for memory."""
    refaults: int
    """Pages of files that were evicted and read again."""
    swapped_out: int
    """Pages."""

    def __str__(self) -> str:
        victims = [f"{count} x {name} ({score})" for (name, score), count in self.victims.items()]
        return (
            f"stalled for {self.stalled_s:.0f} s, {self.refaults} pages read again, "
            f"{self.swapped_out} swapped out; killed: {', '.join(victims) or 'none'}"
        )


async def prepare(guest: Guest, *, swap: bool) -> None:
    assert isinstance(guest, VirtualMachine), "a container would fill the host's memory"
    await guest.receive(ROOT / "tools/vm/guest_programs", "fill_memory.py")
    await guest.run(PREPARE + (ADD_SWAP if swap else ""))
    await guest.limit_disk(iops=DISK_IOPS, bytes_per_s=DISK_BYTES_PER_S)


async def fill(guest: Guest, arguments: str) -> None:
    """Runs guest_programs/fill_memory.py to its end, in a unit with the default OOM score."""
    unit = "--unit fill-memory --collect --property OOMPolicy=continue --property TasksMax=infinity"
    await guest.run(f"sudo systemd-run {unit} fill-memory {arguments}")
    ended = "test ! -e /sys/fs/cgroup/system.slice/fill-memory.service"
    await eventually(lambda: guest.run(ended), interval_s=10)


async def list_processes(guest: Guest) -> list[Process]:
    rows = map(str.split, (await guest.run(PROCESSES)).splitlines())
    return [
        Process(unit, name, lock_limit, swap_limit, *map(int, numbers))
        for unit, name, lock_limit, swap_limit, *numbers in rows
    ]


async def read_counters(guest: Guest) -> Counter[str]:
    text = await guest.run(
        "grep -E '^(pswpout|workingset_refault_file) ' /proc/vmstat\n"
        "sed -n 's/^some.*total=/stalled_us /p' /proc/pressure/memory"
    )
    return Counter({name: int(value) for name, value in map(str.split, text.splitlines())})


async def read_evidence(guest: Guest, before: Counter[str]) -> Evidence:
    change = await read_counters(guest) - before
    log = await guest.run("sudo dmesg --read-clear --level err")
    kills = re.findall(r"Killed process \d+ \((.*)\) total-vm.* oom_score_adj:(-?\d+)", log)
    return Evidence(
        victims=Counter((name, int(score)) for name, score in kills),
        stalled_s=change["stalled_us"] / 1e6,
        refaults=change["workingset_refault_file"],
        swapped_out=change["pswpout"],
    )
