"""Reads cluster.toml into a `Config`, and reports all of its errors at once."""

import re
import tomllib
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from coord.config.durations import format_duration
from coord.config.load_access import read_access_rules, read_client
from coord.config.locations import locate
from coord.config.schema import (
    Cluster,
    Config,
    Latencies,
    Listen,
    NodeConfig,
    Notifications,
    Security,
    Storage,
    Timing,
    WebAuth,
)
from coord.config.syntax import suggest_fix
from coord.config.tables import FileFindings, Table
from coord.config.timing import analyze_timing, describe_violation
from coord.config.webhook_url import USUAL_FILE
from coord.core.ids import GroupName, NodeName
from coord.core.settings import validate_spec
from coord.core.spec import GROUP_SETTINGS, LEASE_MIN_MS, GroupSpec, Setting, SettingKind
from coord.errors import ConfigError, Finding
from coord.net.addresses import PORTS, is_loopback, join_address, parse_listen, split_address
from coord.system.files import BYTES_MAX, read_utf8

NODES_MAX: Final = 15
"""Every change waits for a majority: more nodes make it slower, not safer."""
LEASE_DEFAULT_MIN_MS = 100
"""Lower than the minimum for a group's own lease, which can be set at run time without the timing
checks."""
DRIFT_MAX_PPM: Final = 100_000
INSECURE_ANYWHERE: Final = "really"
"""`insecure = "really"` allows plain text on addresses other than loopback."""


def load(path: str | Path) -> Config:
    """Reads and checks a file. Raises ConfigError with every finding (`findings`)."""
    return parse(read_text(Path(path)), Path(path))


def read_text(path: Path, bytes_max: int = BYTES_MAX) -> str:
    """Like `read_utf8`, but raises only ConfigError."""
    try:
        return read_utf8(path, bytes_max)
    except (OSError, ValueError) as error:
        why = getattr(error, "strerror", None) or str(error)
        raise ConfigError(f"cannot read the configuration {path}: {why}", file=path) from None


def read_toml(path: Path) -> dict[str, Any]:
    """A TOML file's values. Raises ConfigError."""
    return _parse_toml(read_text(path), path)


def _parse_toml(text: str, path: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise config_error(path, [_syntax_finding(error, text)]) from None


def parse_tables(text: str, path: Path) -> tuple[Table, FileFindings]:
    """Returns the top-level table and its findings. Raises ConfigError if the text is not TOML."""
    values = _parse_toml(text, path)
    findings = FileFindings(locate(text.replace("\r\n", "\n")))
    return Table(values, (), "", findings), findings


def parse(text: str, path: Path) -> Config:
    """Like `load`, for text that was already read. Relative paths start at `path`'s directory."""
    top, findings = parse_tables(text, path)
    config = _read_config(top, path.absolute().parent, findings)
    if config is None or findings.errors:
        raise config_error(path, findings.errors)
    return config


def _syntax_finding(error: Exception, text: str) -> Finding:
    message = str(error) or "nested too deeply"
    if isinstance(error, RecursionError):
        message = "nested too deeply"
    where = re.search(r" \(at (?:line (\d+), column \d+|end of document)\)$", message)
    line = int(where[1] or 0) if where else 0
    return Finding(line, "", f"is not TOML: {message}", suggest_fix(text, line))


def config_error(path: Path, findings: Iterable[Finding]) -> ConfigError:
    """Builds the error that lists all findings, sorted by line."""
    findings = sorted(findings, key=lambda finding: finding.line)
    count = "1 error" if len(findings) == 1 else f"{len(findings)} errors"
    lines = "".join(f"\n  {format_finding(finding)}" for finding in findings)
    return ConfigError(f"{path} has {count}:{lines}", findings=findings, file=path)


def format_finding(finding: Finding) -> str:
    """Formats a finding as one line of text."""
    where = f"line {finding.line}: " if finding.line else ""
    path = f"{finding.path}: " if finding.path else ""
    return f"{where}{path}{finding.message}" + (
        f"; {finding.suggestion}" if finding.suggestion else ""
    )


def _read_config(top: Table, directory: Path, findings: FileFindings) -> Config | None:
    """Returns None if errors in single keys prevent the checks across sections."""
    cluster = _read_cluster(top.table("cluster"))
    nodes = [(table, _read_node(table)) for table in top.tables("node")]
    timing_table = top.table("timing")
    timing = _read_timing(timing_table)
    storage = _read_storage(top.table("storage"), directory)
    security = _read_security(top.table("security"), directory, [node for _, node in nodes])
    groups = [(table, _read_group(table)) for table in top.tables("group")]
    access = read_access_rules(top.tables("access"), security)
    client = read_client(top.table("client"), directory)
    notifications = _read_notifications(top.table("notifications"), directory)
    top.finish()
    _check_nodes(top, nodes)
    _check_names([(table, name) for table, (name, _) in groups])
    if findings.errors:
        return None
    config = Config(
        cluster=cluster,
        nodes=tuple(node for _, node in nodes),
        timing=timing,
        storage=storage,
        security=replace(security, access=access),
        client=client,
        notifications=notifications,
        groups=tuple(group for _, group in groups),
        warnings=tuple(findings.warnings),
    )
    for table, (_, spec) in groups:
        for problem in validate_spec(spec, config.settings):
            table.error(problem.key, problem.message)
    if not findings.errors:
        sections = {table.name: table for table, _ in groups} | {"timing": timing_table}
        for constraint in analyze_timing(config, config.groups).violations:
            section, _, key = constraint.path.rpartition(".")
            sections[section].error(key, describe_violation(constraint))
    return config


def _read_cluster(table: Table) -> Cluster:
    name = table.identifier("name")
    result = Cluster(name=name, id=table.identifier("id", name))
    table.finish()
    return result


def _read_node(table: Table) -> NodeConfig:
    name = table.identifier("name")
    try:
        name.encode("idna")
    except UnicodeError:
        table.error("name", "is not a valid DNS name", "use 1 to 63 characters between dots")
    result = NodeConfig(
        name=NodeName(name),
        peer=table.address("peer"),
        api=table.address("api"),
        http=table.address("http"),
        dns=table.address("dns") if "dns" in table else "",
        zone=table.text("zone").strip(),
        region=table.text("region").strip(),
        listen=Listen(
            host=_read_listen(table, "listen"),
            **{port: _read_listen(table, f"listen_{port}") for port in PORTS},
        ),
    )
    if conflict := result.listen_conflict():
        table.error(*conflict)
    table.finish()
    return result


def _read_listen(table: Table, key: str) -> str:
    if text := table.text(key):
        try:
            parse_listen(text, allow_port=key != "listen")
        except ValueError as error:
            table.error(key, str(error))
            return ""
    return text


def _read_timing(table: Table) -> Timing:
    default, assumed = Timing(), Latencies()
    lease_max_ms = table.duration("lease_max", default.lease_max_ms, least_ms=LEASE_MIN_MS)
    result = Timing(
        heartbeat_ms=table.duration("heartbeat", default.heartbeat_ms, least_ms=10),
        election_min_ms=table.duration("election_min", default.election_min_ms),
        election_max_ms=table.duration("election_max", default.election_max_ms),
        lease_default_ms=table.duration(
            "lease_default", default.lease_default_ms, least_ms=LEASE_DEFAULT_MIN_MS
        ),
        lease_max_ms=lease_max_ms,
        max_clock_drift_ppm=table.ratio_ppm("max_clock_drift", default.max_clock_drift_ppm),
        assumed=Latencies(
            round_trip_ms=table.duration("assume_round_trip", assumed.round_trip_ms, least_ms=1),
            fsync_ms=table.duration("assume_fsync", assumed.fsync_ms, least_ms=1),
            busy_ms=table.duration("assume_busy", assumed.busy_ms, least_ms=1),
        ),
    )
    if result.lease_default_ms > lease_max_ms:
        table.error("lease_default", f"is above lease_max, {format_duration(lease_max_ms)}")
    if result.max_clock_drift_ppm > DRIFT_MAX_PPM:
        table.error("max_clock_drift", "is above 10%: a clock that drifts this much needs repair")
    table.finish()
    return result


def _read_storage(table: Table, directory: Path) -> Storage:
    default = Storage(dir=directory / "data")
    table.check_paths("dir")
    result = Storage(
        dir=directory / table.text("dir", "data"),
        snapshot_every=table.integer("snapshot_every", default.snapshot_every, least=100),
        fsync=table.flag("fsync", default.fsync),
    )
    if not result.fsync:
        table.warn("fsync", "is off: a power loss can lead to two primaries")
    table.finish()
    return result


def _read_security(table: Table, directory: Path, nodes: list[NodeConfig]) -> Security:
    insecure = table.one_of("insecure", False, (True, False, INSECURE_ANYWHERE))
    files = {key: table.text(key) for key in ("ca", "cert", "key")}
    table.check_paths(*files)
    missing = [key for key, file in files.items() if not file]
    if insecure and len(missing) < len(files):
        table.error("insecure", "cannot be combined with certificates", "remove one or the other")
    elif not insecure and missing:
        table.error(
            missing[0],
            "is missing: nodes need certificates to authenticate",
            "create them with `coordctl certs init`, or set insecure = true if all nodes are on "
            "this machine",
        )
    # DNS is left out: it is read-only, and has no authentication with certificates either.
    ports = [(node, port) for node in nodes for port in node.ports if port != "dns"]
    listening = [node.listen_address(port) for node, port in ports]
    remote = [join_address(host, number) for host, number in listening if not is_loopback(host)]
    advertised = [split_address(getattr(node, port))[0] for node, port in ports]
    if insecure is True and remote:
        table.error(
            "insecure",
            f"is for loopback only, but anyone who reaches {remote[0]} could move primaries",
            f'use certificates, or on a private network set insecure = "{INSECURE_ANYWHERE}"',
        )
    elif insecure and (remote or not all(map(is_loopback, advertised))):
        table.warn("insecure", "anyone who reaches a node can read everything and move primaries")
    paths = {key: directory / file if file else None for key, file in files.items()}
    pages = WebAuth.OPEN if insecure else WebAuth.SIGN_IN
    result = Security(
        insecure=bool(insecure),
        loopback_only=insecure is True,
        ca=paths["ca"],
        cert=paths["cert"],
        key=paths["key"],
        require_client_cert=table.flag("require_client_cert", True),
        pages=WebAuth(table.one_of("pages", pages.value, tuple(one.value for one in WebAuth))),
        http_read_only=table.flag("http_read_only", False),
    )
    table.finish()
    return result


def _read_notifications(table: Table, directory: Path) -> Notifications:
    remedy = f'the URL is a secret, so put it into a file, and set url_file = "{USUAL_FILE}"'
    table.misplaced("url", remedy)
    if "://" in (file := table.text("url_file")):
        table.error("url_file", "is a URL, not the name of a file", remedy)
    else:
        table.check_paths("url_file")
    table.finish()
    return Notifications(url_file=directory / file if file else None)


def _read_group(table: Table) -> tuple[GroupName, GroupSpec]:
    name = GroupName(table.identifier("name"))
    spec = GroupSpec(**{one.attribute: _read_group_setting(table, one) for one in GROUP_SETTINGS})
    table.finish()
    return name, spec


def _read_group_setting(table: Table, setting: Setting) -> Any:
    name, default = setting.name, setting.default
    match setting.kind:
        case SettingKind.INTEGER:
            return table.integer(name, default, least=setting.minimum, most=setting.maximum)
        case SettingKind.DURATION:
            return table.duration(name, default, allow_off=setting.allows_off)
        case SettingKind.FLAG:
            return table.flag(name, default)
        case SettingKind.CHOICE:
            return table.choice(name, default)
        case SettingKind.TEXT:
            return table.text(name, default)


def _check_nodes(top: Table, nodes: list[tuple[Table, NodeConfig]]) -> None:
    count = len(nodes)
    _check_names([(table, node.name) for table, node in nodes])
    used_by: dict[str, str] = {}
    for table, node in nodes:
        for key in node.ports:
            address = getattr(node, key)
            normalized = address.replace("localhost:", "127.0.0.1:")
            if normalized in used_by:
                table.error(key, f"{address} is already used by {used_by[normalized]}")
            used_by.setdefault(normalized, f"{table.name}.{key}")
    if not nodes:
        top.error(
            "node", "is missing: write a [[node]] section for each node; three are recommended"
        )
    elif count > NODES_MAX:
        top.error("node", f"at most {NODES_MAX} nodes, not {count}: more are slower, not safer")
    elif count == 1:
        top.warn("node", "only one node: while it is down, no failover is possible", "add two more")
    elif count % 2 == 0:
        top.warn(
            "node",
            f"{count} nodes survive no more failures than {count - 1} do",
            f"{count + 1} would survive one more",
        )


def _check_names(entries: list[tuple[Table, str]]) -> None:
    seen: set[str] = set()
    for table, name in entries:
        if name and name in seen:
            table.error("name", f"duplicate name '{name}'")
        seen.add(name)
