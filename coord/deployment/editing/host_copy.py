"""Derives a host's folder of a service from that of another host."""

import re
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any, Final

import tomlkit

from coord.config.load import read_text, read_toml
from coord.deployment.directory.edits import Edits
from coord.deployment.editing.new_host import NewHost
from coord.deployment.layout import AGENT_FILE, DATABASES, ROUTER_KEYS
from coord.net.addresses import join_address, split_host_port

LOCATION: Final = ("zone", "region")
RANK: Final = ("priority", "nofailover")
"""Keys of [member] that describe one host."""
_HOST_KEYS: Final = (
    *(("member", key) for key in ("id", *LOCATION, *RANK)),
    ("agent", "state"),
    ("virtual_ip", "interface"),
    *((kind, "data") for kind in DATABASES),
)
"""A host that returns keeps its values."""
_SETTINGS: Final = (AGENT_FILE, *ROUTER_KEYS.values())
_WORD: Final = re.compile(r"""[^\s"',]+""")


def member_host(folder: Path) -> str:
    """The host in the member's address. Empty if it has none."""
    address = read_toml(folder / AGENT_FILE).get("member", {}).get("address", "")
    return split_host_port(address.rpartition("//")[2].partition("/")[0])[0]


def copy_folder(
    edits: Edits,
    model: Path,
    model_address: str,
    host: NewHost,
    *,
    peers: Collection[Path],
    earlier: Path | None,
    member_keys: dict[str, str],
) -> list[str]:
    """Creates the host's folder beside `model`. `peers` are the folders of the service's other
    hosts, and `earlier` is the host's own from before its removal. An empty value in `member_keys`
    leaves that key out. Returns the names of the model's files that it has copied unchanged."""
    folder, copied = model.with_name(host.name), []
    edits.folder(folder)
    for source in (one for name in _SETTINGS if (one := model / name).exists()):
        others = [read_text(one) for peer in peers if (one := peer / source.name).exists()]
        text = _adapt(read_text(source), others, model, model_address, host)
        if source.name == AGENT_FILE:
            text = _agent_file(text, host, earlier, member_keys)
        else:
            own_id = rf"(--id[ =](?:read@)?){re.escape(model.name)}(?![\w.-])"
            text = re.sub(own_id, rf"\g<1>{host.name}", text)
        text = re.sub(rf"\A# On {re.escape(model.name)},", f"# On {host.name},", text)
        text = re.sub(r"\r?\n", "\r\n" if b"\r\n" in source.read_bytes() else "\n", text)
        edits.create(folder / source.name, text, secret=not source.stat().st_mode & 0o077)
    for origin in filter(None, (earlier, model)):
        for source in sorted(origin.iterdir()):
            if source.name not in _SETTINGS and not (folder / source.name).exists():
                edits.copy(source, folder / source.name)
                copied += [source.name] * (origin == model)
    return copied


def move_folder(edits: Edits, folder: Path, address: str) -> None:
    """Gives a host's own files that address."""
    move = address_replacer(member_host(folder), address)
    for path in (one for name in _SETTINGS if (one := folder / name).exists()):
        edits.replace(path, move(read_text(path)))


def address_replacer(old: str, new: str) -> Callable[[str], str]:
    """The function leaves other addresses alone that merely begin or end like the old one."""
    bracketed = join_address(new, 0).removesuffix(":0")
    bare = rf"(?<![\w.:-]){re.escape(old)}(?![\w.-]|:[\da-f]*[:\]])"
    bare += "(?!:)" * (":" in old)
    pattern = re.compile(rf"\[{re.escape(old)}\](?=[:/])|{bare}")

    def replacement(found: re.Match[str]) -> str:
        before, after = found.string[: found.start()], found.string[found.end() :]
        return bracketed if found[0] != old or after[:1] == ":" or before[-2:] == "//" else new

    return lambda text: pattern.sub(replacement, text) if old else text


def _adapt(text: str, others: list[str], model: Path, address: str, host: NewHost) -> str:
    """Replaces the model's address and name where they mean "this host". They do not if another
    host's file has the same line or word, as for a server that all use. Without such a file, a
    name stays if it may be an ordinary word or the service's."""
    name = model.name
    renames = bool(others) or (bool(re.search(r"\d", name)) and name != model.parent.parent.name)
    lines = {line.strip() for other in others for line in other.splitlines()}
    words = {word for other in others for word in _WORD.findall(other)} - {name, address}
    own_name = re.compile(rf"(?<![\w.-]){re.escape(name)}(?!\w)")
    move = address_replacer(address, host.address)

    def adapt(found: re.Match[str]) -> str:
        if (word := found[0]) in words:
            return word
        if (moved := move(word)) != word or not renames:
            return moved
        return own_name.sub(host.name, word)

    return "".join(
        line if line.strip() in lines else _WORD.sub(adapt, line)
        for line in text.splitlines(keepends=True)
    )


def _agent_file(text: str, host: NewHost, earlier: Path | None, member_keys: dict[str, str]) -> str:
    """A returning host gets its earlier file only if that extends the shared one. Any other file
    also has the service's settings, such as its command, which may have changed since."""
    old = read_toml(earlier / AGENT_FILE) if earlier else {}
    is_own = "extends" in old and "extends" in tomlkit.parse(text)
    if earlier and is_own:
        text = address_replacer(member_host(earlier), host.address)(read_text(earlier / AGENT_FILE))
    file: Any = tomlkit.parse(text)
    values: dict[tuple[str, str], object] = {("member", "id"): host.name}
    values |= {("member", key): value or None for key, value in member_keys.items()}
    for table, key in _HOST_KEYS:
        is_given = table == "member" and member_keys.get(key)
        if key in old.get(table, {}) and not is_given:
            values[table, key] = old[table][key]
    for (table, key), value in values.items():
        if not isinstance(section := file.get(table), dict):
            continue
        if value is None:
            section.pop(key, None)
        elif section.get(key) != value:
            section[key] = value
    return str(tomlkit.dumps(file))
