"""Records the current release, so that the next one can be tested against it.

    python -m tests.support.releases.record    at each release, before anything else is changed

It writes into tests/releases/recorded/COMMIT:

    formats.binpb    every message and service (a FileDescriptorSet)
    coord.tar.xz     the package (node, agent, SDK, coordctl), to run alongside newer ones
    disk/            what a real node wrote: a snapshot and the journal after it
    state.binpb      the state that this release reads from it
    programs.tar.xz  the example programs, and the Python recipes of the manual
    public-names.txt the public Python names
    LANGUAGE-programs.tar.xz
                     the example, README and guide of each SDK that sdk_programs.py lists

The first four produce stored data, and stay. It deletes the others from earlier recordings, because
only the previous release's programs must run. Then add the commit to `RELEASES` in recordings.py,
and its new programs to scenarios.py.
"""

import asyncio
import io
import shutil
import subprocess
import sys
import tarfile
import tempfile
from importlib import import_module
from pathlib import Path

import coord
from coord.daemon.local import LocalCluster
from tests.support.releases.programs import ARCHIVE, pack_programs
from tests.support.releases.recordings import RECORDED
from tests.support.releases.replay import replay_state
from tests.support.releases.sdk_programs import SOURCES, record_sdk_programs
from tools.reference.public_api import MODULES

ROOT = Path(coord.__file__).parent.parent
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
COMMANDS = """
pause payments --reason upgrade --for 30m
resume payments
switchover payments --to b
drill run payments
drill schedule payments --every 7d --window "Sat 02:00-04:00"
member drain workers a
drain --zone x --reason power
group create orders --slots 3
group set workers --max-moves 2
group create ledger --failsafe 10m
group delete orders
node add n4 --peer 127.0.0.1:1 --api 127.0.0.1:2 --http 127.0.0.1:3
"""
COMMANDS_AFTER_SNAPSHOT = """
undrain --zone x
member drain payments a
pause workers --reason holidays
node remove n4
"""


def describe_protos() -> bytes:
    """The FileDescriptorSet of proto/."""
    with tempfile.NamedTemporaryFile() as output:
        subprocess.run(
            [
                *(sys.executable, "-m", "grpc_tools.protoc", "-I", ROOT / "proto"),
                *("--include_imports", f"--descriptor_set_out={output.name}"),
                *sorted((ROOT / "proto").rglob("*.proto")),
            ],
            check=True,
        )
        return Path(output.name).read_bytes()


def pack_package() -> bytes:
    """The package's source. Equal sources give equal bytes."""

    def normalize(info: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if info.name.split("/")[-1] == "__pycache__":
            return None
        info.mtime = info.uid = info.gid = 0
        info.uname = info.gname = ""
        return info

    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:xz", preset=9) as archive:
        archive.add(ROOT / "coord", "coord", filter=normalize)
    return packed.getvalue()


async def write_data_directory(folder: Path) -> Path:
    """Runs most kinds of command on a cluster, and returns one node's data directory."""
    cluster = LocalCluster(folder, settings=SETTINGS)
    text = cluster.config.read_text().replace("[storage]", "[storage]\nsnapshot_every = 100")
    cluster.config.write_text(text)
    async with cluster:
        endpoints = cluster.endpoints
        async with (
            coord.Member("payments", "a", endpoints=endpoints, drillable=True) as first,
            coord.Member("payments", "b", endpoints=endpoints, zone="x", drillable=True),
            coord.Member("workers", "a", endpoints=endpoints) as worker,
            coord.Member("workers", "b", endpoints=endpoints, weight=200),
        ):
            await first.until_primary()
            await worker.until_primary()
            for command in COMMANDS.strip().splitlines():
                await coordctl(command, endpoints)
            while not (folder / "data/n1/snapshot").exists():  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            for command in COMMANDS_AFTER_SNAPSHOT.strip().splitlines():
                await coordctl(command, endpoints)
        await cluster.ready()
    return folder / "data/n1"


async def coordctl(arguments: str, endpoints: list[str]) -> None:
    start = f'{sys.executable} -c "from coord.cli.main import main; main()" {arguments}'
    process = await asyncio.create_subprocess_shell(f"{start} --endpoints {','.join(endpoints)}")
    if await process.wait():
        raise SystemExit(f"failed: coordctl {arguments}")


def main() -> None:
    commit = subprocess.check_output(["git", "rev-parse", "--short=7", "HEAD"], cwd=ROOT, text=True)
    target = RECORDED / commit.strip()
    with tempfile.TemporaryDirectory() as folder:
        written = asyncio.run(write_data_directory(Path(folder)))
        shutil.rmtree(target, ignore_errors=True)
        (target / "disk").mkdir(parents=True)
        for name in ("snapshot", *(path.name for path in written.glob("journal-*"))):
            shutil.copy(written / name, target / "disk")
    (target / "state.binpb").write_bytes(replay_state(target / "disk"))
    (target / "formats.binpb").write_bytes(describe_protos())
    (target / "coord.tar.xz").write_bytes(pack_package())
    for pattern in ("*/*programs.tar.xz", "*/public-names.txt"):
        for outdated in RECORDED.glob(pattern):
            outdated.unlink()
    (target / ARCHIVE).write_bytes(pack_programs(ROOT))
    for language in SOURCES:
        record_sdk_programs(target.name, language)
    names = (f"{module}:{name}\n" for module in MODULES for name in import_module(module).__all__)
    (target / "public-names.txt").write_text("".join(sorted(names)))


if __name__ == "__main__":
    main()
