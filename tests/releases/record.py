"""Freezes the present release, so that the next one can be tested beside it.

    python -m tests.releases.record        at each release, before anything else is changed

It writes into tests/releases/previous:

    formats.binpb    every message and service (a FileDescriptorSet)
    coord.tar.xz     the package (node, agent, SDK, coordctl), to be run beside newer ones
    disk/            what a real node wrote: a snapshot, and the journal behind it
    state.binpb      the state that this release reads from it

The release recorded there is commit fb46382.
"""

import asyncio
import io
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import coord
from coord.daemon.local import LocalCluster
from tests.releases.reading import state_on

ROOT = Path(coord.__file__).parent.parent
PREVIOUS = Path(__file__).parent / "previous"
EXCLUDED = {"sim", "__pycache__"}
SETTINGS = """
[timing]
lease_default = "1s"
[[group]]
name = "payments"
failback = "when_healthy"
[[group]]
name = "workers"
slots = 8
"""
DEEDS = """
pause payments --reason upgrade --for 30m
resume payments
switchover payments --to b
drill run payments
drill schedule payments --every 7d --window "Sat 02:00-04:00"
member drain workers a
drain --zone x --reason power
group create orders --slots 3
group set workers --max-moves 2
group delete orders
node add n4 --peer 127.0.0.1:1 --api 127.0.0.1:2 --http 127.0.0.1:3
"""
LATE_DEEDS = """
undrain --zone x
member drain payments a
pause workers --reason holidays
node remove n4
"""


def formats() -> bytes:
    """As `protoc` describes proto/."""
    with tempfile.NamedTemporaryFile() as told:
        subprocess.run(
            [
                *(sys.executable, "-m", "grpc_tools.protoc", "-I", ROOT / "proto"),
                *("--include_imports", f"--descriptor_set_out={told.name}"),
                *sorted((ROOT / "proto").rglob("*.proto")),
            ],
            check=True,
        )
        return Path(told.name).read_bytes()


def program() -> bytes:
    """The package without the simulator. Equal sources give equal bytes."""

    def plain(info: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if info.name.split("/")[-1] in EXCLUDED:
            return None
        info.mtime = info.uid = info.gid = 0
        info.uname = info.gname = ""
        return info

    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:xz", preset=9) as archive:
        archive.add(ROOT / "coord", "coord", filter=plain)
    return packed.getvalue()


async def disk(folder: Path) -> Path:
    """The data directory of a node that has seen a bit of everything."""
    cluster = LocalCluster(folder, settings=SETTINGS)
    text = cluster.config.read_text().replace("[storage]", "[storage]\nsnapshot_every = 100")
    cluster.config.write_text(text)
    async with cluster:
        at = cluster.endpoints
        async with (
            coord.Member("payments", "a", endpoints=at, drillable=True) as first,
            coord.Member("payments", "b", endpoints=at, zone="x", drillable=True),
            coord.Member("workers", "a", endpoints=at) as worker,
            coord.Member("workers", "b", endpoints=at, weight=200),
        ):
            await first.until_primary()
            await worker.until_primary()
            for deed in DEEDS.strip().splitlines():
                await coordctl(deed, at)
            while not (folder / "data/n1/snapshot").exists():  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            for deed in LATE_DEEDS.strip().splitlines():
                await coordctl(deed, at)
        await cluster.ready()
    return folder / "data/n1"


async def coordctl(words: str, endpoints: list[str]) -> None:
    start = f'{sys.executable} -c "from coord.cli.main import main; main()" {words}'
    process = await asyncio.create_subprocess_shell(f"{start} --endpoints {','.join(endpoints)}")
    if await process.wait():
        raise SystemExit(f"this failed: coordctl {words}")


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        written = asyncio.run(disk(Path(folder)))
        shutil.rmtree(PREVIOUS, ignore_errors=True)
        (PREVIOUS / "disk").mkdir(parents=True)
        for name in ("snapshot", *(path.name for path in written.glob("journal-*"))):
            shutil.copy(written / name, PREVIOUS / "disk")
    (PREVIOUS / "state.binpb").write_bytes(state_on(PREVIOUS / "disk"))
    (PREVIOUS / "formats.binpb").write_bytes(formats())
    (PREVIOUS / "coord.tar.xz").write_bytes(program())


if __name__ == "__main__":
    main()
