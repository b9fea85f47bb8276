"""The parts of the published run. Each is one benchmark command, with a result file of its own."""

import json
from pathlib import Path
from typing import Any, NamedTuple

from tools.harness.servers import DATABASES

Records = dict[str, dict[str, Any]]
"""By part: `results`, which the command printed, and how it was run."""


class Part(NamedTuple):
    name: str
    command: str
    expected_s: int
    """On two idle cores."""
    quick: str = ""
    """Further arguments for --quick, which override those of `command`."""
    needs_peers: bool = True
    """Whether the other systems are installed for it, and their versions recorded."""

    def arguments(self, *, quick: bool) -> list[str]:
        return [*self.command.split(), *(["--quick", *self.quick.split()] if quick else [])]


FEW = "--rounds 2"
MANY = "--members 20000 --streams 200 --lease 10000"
SMALL = "--members 60 --seconds 3 --rounds 1"
_HEADLINE = (
    Part("hosts-coord-postgres", "availability --only coord_postgres,hosts", 300),
    Part("hosts-coord-10s", "availability --only coord_10s,hosts", 300),
    Part("hosts-patroni", "availability --only patroni_tuned,hosts", 300),
    Part("hosts-single-postgres", "availability --only single_postgres,hosts", 300),
    Part("hosts-coord-router", "availability --only coord_router,lost_host", 150),
    Part("hosts-coord-10s-router", "availability --only coord_10s_router,lost_host", 150),
    Part("pauses-coord-postgres", "availability --only coord_postgres,pauses", 100),
    Part("pauses-coord-10s", "availability --only coord_10s,pauses", 100),
    Part("pauses-patroni", "availability --only patroni,pauses", 100),
    Part("pauses-single-postgres", "availability --only single_postgres,pauses", 100),
)
"""The parts of the README's table of availability."""
_PARTS = (
    Part("callers-postgres-sessions", "callers --only postgres_sessions", 400),
    Part("callers-mysql", "callers --only mysql", 300),
    Part("callers-grpc", "callers --only grpc", 120),
    Part("callers-http", "callers --only http", 140),
    Part("callers-patroni-tuned", "callers --only patroni_tuned", 280),
    Part("callers-postgres", "callers --only postgres", 500),
    *(Part(f"pools-{name}", f"pools --only {name}", 420) for name in DATABASES),
    Part("availability-coord-postgres", "availability --only coord_postgres,load", 400),
    Part("availability-patroni", "availability --only patroni,load", 300),
    Part("availability-single-postgres", "availability --only single_postgres,load", 200),
    Part("availability-coord-mariadb", "availability --only coord_mariadb,load", 800),
    Part("availability-single-mariadb", "availability --only single_mariadb,load", 300),
    *_HEADLINE,
    Part("hosts-coord-mariadb", "availability --only coord_mariadb,hosts", 300),
    Part("hosts-single-mariadb", "availability --only single_mariadb,hosts", 300),
    Part("pauses-coord-mariadb", "availability --only coord_mariadb,pauses", 100),
    Part("pauses-single-mariadb", "availability --only single_mariadb,pauses", 100),
    Part("quorum", "quorum", 220),
    Part("regions", "regions", 200),
    Part("failovers", "failovers", 265),
    Part("writes", "writes --peers etcd,zookeeper", 90),
    Part("writes-tls", "writes --peers etcd --tls --rounds 11", 180),
    Part("locks", "locks --tls", 110),
    Part("cost", "cost --only 3,30,300,postgres", 150, "--only 3,postgres"),
    Part("cost-hosts", "cost --only hosts", 500, "--only host_postgres"),
    Part("members", "members --peers etcd,zookeeper --seconds 12", 70, SMALL),
    Part("members-tls", "members --peers etcd --tls --seconds 12 --rounds 5", 230, SMALL),
    Part(
        "members-20000",
        f"members --peers etcd --tls {MANY} --seconds 20",
        150,
        "--members 600 --streams 6 --lease 3000 --seconds 3",
    ),
    Part("witness", "witness", 30),
    Part("switchover", "switchover --rounds 30", 20, FEW),
    Part("slots", "slots --rounds 3", 15, FEW),
    Part("commit", "commit --quick", 5),
    Part("idle", "idle --quick", 15),
    Part("overload", "overload --seconds 20 --rounds 10", 370, SMALL),
    Part("recovery-350", "recovery", 300, "--members 60"),
    Part("recovery", "recovery --members 800", 400, "--members 100"),
    Part("starved", "starved", 340, SMALL),
    Part("growth", "growth", 70, needs_peers=False),
    Part("operations", "growth --only operations", 100, needs_peers=False),
)
PARTS = {part.name: part for part in _PARTS}
"""In the order in which they run."""


def select_parts(name: str) -> list[str]:
    """The part of that name, those of the `headline`, or all whose names begin with that word."""
    if name == "headline":
        return [part.name for part in _HEADLINE]
    return [name] if name in PARTS else [one for one in PARTS if one.startswith(f"{name}-")]


def save_record(folder: Path, name: str, record: dict[str, Any]) -> None:
    """Replace the part's earlier result in one step."""
    temporary = folder / f"{name}.tmp"
    temporary.write_text(json.dumps(record) + "\n")
    temporary.replace(folder / f"{name}.json")


def load_records(folder: Path) -> Records:
    files = {name: folder / f"{name}.json" for name in PARTS}
    return {name: json.loads(file.read_text()) for name, file in files.items() if file.exists()}
