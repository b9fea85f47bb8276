"""A configuration file -> `Config`: everything that is wrong with it, at once."""

import re
import tomllib
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from coord.config.load_access import accesses, client_of
from coord.config.locations import locate
from coord.config.schema import (
    Cluster,
    Config,
    Latencies,
    NodeConfig,
    Security,
    Storage,
    Timing,
    WebAuth,
)
from coord.config.tables import Notes, Table, format_duration
from coord.config.timing import analyze_timing, describe_violation
from coord.core.fsm.admin import validate_spec
from coord.core.ids import GroupName, NodeName
from coord.core.spec import GROUP_SETTINGS, LEASE_MIN_MS, GroupSpec, Setting, SettingKind
from coord.errors import ConfigError, Finding

BYTES_MAX: Final = 1 << 20
"""A thousand groups with every key take a fifth of it."""
NODES_MAX: Final = 15
"""Every change waits for a majority: more nodes make it slower, not safer."""
LEASE_DEFAULT_MIN_MS = 100
"""Less than a group may have of its own: that can be set at any time, without a certificate."""
DRIFT_MAX_PPM: Final = 100_000
REALLY: Final = "really"
"""`insecure = "really"`: also where others can listen."""


def load(path: str | Path) -> Config:
    """Reads and checks a file. Raises ConfigError with every finding (`findings`)."""
    return parse(read_text(Path(path)), Path(path))


def read_text(path: Path) -> str:
    """Raises ConfigError if the file cannot be read, or is no text."""
    try:
        with path.open("rb") as file:
            data = file.read(BYTES_MAX + 1)
    except (OSError, ValueError) as error:
        why = getattr(error, "strerror", None) or str(error)
        raise ConfigError(f"cannot read the configuration {path}: {why}", file=path) from None
    if len(data) > BYTES_MAX:
        raise ConfigError(
            f"{path} is larger than {BYTES_MAX >> 20} MiB: this is no configuration of coord",
            file=path,
        )
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise config_error(
            path, [Finding(line, "", "is not UTF-8 text", "save it as UTF-8")]
        ) from None


def parse_tables(text: str, path: Path) -> tuple[Table, Notes]:
    """The file's top, to be read key by key. Raises ConfigError if it is not TOML."""
    try:
        values = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise config_error(path, [_syntax(error)]) from None
    notes = Notes(locate(text.replace("\r\n", "\n")))
    return Table(values, (), "", notes), notes


def parse(text: str, path: Path) -> Config:
    """As `load`, for text that was read already. Relative paths in it start at `path`'s folder."""
    top, notes = parse_tables(text, path)
    config = _config(top, path.absolute().parent, notes)
    if config is None or notes.errors:
        raise config_error(path, notes.errors)
    return config


def _syntax(error: Exception) -> Finding:
    message = str(error) or "nested too deeply"
    if isinstance(error, RecursionError):
        message = "nested too deeply"
    where = re.search(r" \(at (?:line (\d+), column \d+|end of document)\)$", message)
    line = int(where[1] or 0) if where else 0
    return Finding(line, "", f"is not TOML: {message}")


def config_error(path: Path, findings: Iterable[Finding]) -> ConfigError:
    """What a file with these findings is refused with: all of them, by line."""
    found = sorted(findings, key=lambda finding: finding.line)
    count = "1 error" if len(found) == 1 else f"{len(found)} errors"
    lines = "".join(f"\n  {format_finding(finding)}" for finding in found)
    return ConfigError(f"{path} has {count}:{lines}", findings=found, file=path)


def format_finding(finding: Finding) -> str:
    """A finding on one line, as people are shown it."""
    where = f"line {finding.line}: " if finding.line else ""
    path = f"{finding.path}: " if finding.path else ""
    return f"{where}{path}{finding.message}" + (
        f"; {finding.suggestion}" if finding.suggestion else ""
    )


def _config(top: Table, folder: Path, notes: Notes) -> Config | None:
    """None if it is too wrong to be judged as a whole."""
    cluster = _cluster(top.table("cluster"))
    nodes = [(table, _node(table)) for table in top.tables("node")]
    timing_table = top.table("timing")
    timing = _timing(timing_table)
    storage = _storage(top.table("storage"), folder)
    security = _security(top.table("security"), folder, [node for _, node in nodes])
    groups = [(table, _group(table)) for table in top.tables("group")]
    access = accesses(top.tables("access"), security)
    client = client_of(top.table("client"), folder)
    top.finish()
    _check_nodes(top, nodes)
    _check_names([(table, name) for table, (name, _) in groups])
    if notes.errors:
        return None
    config = Config(
        cluster=cluster,
        nodes=tuple(node for _, node in nodes),
        timing=timing,
        storage=storage,
        security=replace(security, access=access),
        client=client,
        groups=tuple(group for _, group in groups),
        warnings=tuple(notes.warnings),
    )
    for table, (_, spec) in groups:
        for problem in validate_spec(spec, config.settings):
            words = re.findall(r"\w+", problem)
            table.error(next((word for word in words if word in table), "name"), problem)
    if not notes.errors:
        sections = {table.name: table for table, _ in groups} | {"timing": timing_table}
        for line in analyze_timing(config, config.groups).violations:
            section, _, key = line.path.rpartition(".")
            sections[section].error(key, describe_violation(line))
    return config


def _cluster(table: Table) -> Cluster:
    name = table.identifier("name")
    found = Cluster(name=name, id=table.identifier("id", name))
    table.finish()
    return found


def _node(table: Table) -> NodeConfig:
    name = table.identifier("name")
    try:
        name.encode("idna")
    except UnicodeError:
        table.error("name", "cannot stand in a certificate", "at most 63 letters between two dots")
    found = NodeConfig(
        name=NodeName(name),
        peer=table.address("peer"),
        api=table.address("api"),
        http=table.address("http"),
        dns=table.address("dns") if "dns" in table else "",
        zone=table.text("zone"),
        region=table.text("region"),
    )
    table.finish()
    return found


def _timing(table: Table) -> Timing:
    default, usual = Timing(), Latencies()
    lease_max_ms = table.duration("lease_max", default.lease_max_ms, least_ms=LEASE_MIN_MS)
    found = Timing(
        heartbeat_ms=table.duration("heartbeat", default.heartbeat_ms, least_ms=10),
        election_min_ms=table.duration("election_min", default.election_min_ms),
        election_max_ms=table.duration("election_max", default.election_max_ms),
        lease_default_ms=table.duration(
            "lease_default", default.lease_default_ms, least_ms=LEASE_DEFAULT_MIN_MS
        ),
        lease_max_ms=lease_max_ms,
        max_clock_drift_ppm=table.ratio_ppm("max_clock_drift", default.max_clock_drift_ppm),
        assumed=Latencies(
            round_trip_ms=table.duration("assume_round_trip", usual.round_trip_ms, least_ms=1),
            fsync_ms=table.duration("assume_fsync", usual.fsync_ms, least_ms=1),
            busy_ms=table.duration("assume_busy", usual.busy_ms, least_ms=1),
        ),
    )
    if found.lease_default_ms > lease_max_ms:
        table.error("lease_default", f"is above lease_max, {format_duration(lease_max_ms)}")
    if found.max_clock_drift_ppm > DRIFT_MAX_PPM:
        table.error("max_clock_drift", "is above 10%: such a clock is broken, mend it")
    table.finish()
    return found


def _storage(table: Table, folder: Path) -> Storage:
    default = Storage(dir=folder / "data")
    found = Storage(
        dir=folder / table.text("dir", "data"),
        snapshot_every=table.integer("snapshot_every", default.snapshot_every, least=100),
        fsync=table.flag("fsync", default.fsync),
    )
    if not found.fsync:
        table.warn("fsync", "is off: a power loss may bring a second primary")
    table.finish()
    return found


def _security(table: Table, folder: Path, nodes: list[NodeConfig]) -> Security:
    insecure = table.one_of("insecure", False, (True, False, REALLY))
    files = {key: table.text(key) for key in ("ca", "cert", "key")}
    missing = [key for key, file in files.items() if not file]
    if insecure and len(missing) < len(files):
        table.error("insecure", "and certificates exclude each other", "take one of them out")
    elif not insecure and missing:
        table.error(
            missing[0],
            "is missing: nodes must be able to prove who they are",
            "make certificates with `coordctl certs init`; if all nodes are on this machine, "
            "insecure = true will do",
        )
    far = [address for node in nodes for address in _addresses(node) if not _loopback(address)]
    if insecure is True and far:
        table.error(
            "insecure",
            f"is for loopback only, and {far[0]} is not: whoever reaches it can move every primary",
            f'use certificates; or, if the network is yours alone, write insecure = "{REALLY}"',
        )
    elif insecure and far:
        table.warn("insecure", "whoever reaches a node can read all, and move every primary")
    paths = {key: folder / file if file else None for key, file in files.items()}
    found = Security(
        insecure=bool(insecure),
        ca=paths["ca"],
        cert=paths["cert"],
        key=paths["key"],
        require_client_cert=table.flag("require_client_cert", True),
        pages=WebAuth(table.one_of("pages", "open", ("open", "token", "certificate"))),
    )
    table.finish()
    return found


def _group(table: Table) -> tuple[GroupName, GroupSpec]:
    name = GroupName(table.identifier("name"))
    spec = GroupSpec(**{one.attribute: _group_setting(table, one) for one in GROUP_SETTINGS})
    table.finish()
    return name, spec


def _group_setting(table: Table, setting: Setting) -> Any:
    name, default = setting.name, setting.default
    match setting.kind:
        case SettingKind.INTEGER:
            return table.integer(name, default, least=setting.minimum, most=setting.maximum)
        case SettingKind.DURATION:
            return table.duration(name, default)
        case SettingKind.FLAG:
            return table.flag(name, default)
        case SettingKind.CHOICE:
            return table.choice(name, default)
        case SettingKind.TEXT:
            return table.text(name, default)


def _check_nodes(top: Table, nodes: list[tuple[Table, NodeConfig]]) -> None:
    count = len(nodes)
    _check_names([(table, node.name) for table, node in nodes])
    taken: dict[str, str] = {}
    for table, node in nodes:
        addresses = (*_addresses(node), node.dns)
        for key, address in zip(("peer", "api", "http", "dns"), addresses, strict=True):
            place = address.replace("localhost:", "127.0.0.1:")
            if address and place in taken:
                table.error(key, f"{address} is taken by {taken[place]}")
            taken.setdefault(place, f"{table.name}.{key}")
    if not nodes:
        top.error("node", "is missing: write a [[node]] section for each node, best three")
    elif count > NODES_MAX:
        top.error("node", f"at most {NODES_MAX} nodes, not {count}: more are slower, not safer")
    elif count == 1:
        top.warn("node", "only one: if it fails, nobody fails over", "add two more")
    elif count % 2 == 0:
        top.warn(
            "node",
            f"{count} nodes survive no more failures than {count - 1} do",
            f"{count + 1} would survive one more",
        )


def _check_names(named: list[tuple[Table, str]]) -> None:
    seen: set[str] = set()
    for table, name in named:
        if name and name in seen:
            table.error("name", f"there are two named '{name}'")
        seen.add(name)


def _addresses(node: NodeConfig) -> tuple[str, str, str]:
    return node.peer, node.api, node.http


def _loopback(address: str) -> bool:
    host = address.rpartition(":")[0].strip("[]")
    return host in ("", "localhost", "::1") or re.fullmatch(r"127(\.\d+){3}", host) is not None
