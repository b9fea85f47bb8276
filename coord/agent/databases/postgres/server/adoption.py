"""Remembers how a server replicated before coord, and drops the slots that this leaves unused."""

import asyncio
import json
import logging
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Final

import psycopg
from psycopg.conninfo import conninfo_to_dict

from coord.agent.databases.postgres.config.configuration import MANAGED_CONF, Configuration
from coord.agent.databases.postgres.config.files import remove_file, write_file
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.databases.postgres.server.connections import Connector
from coord.agent.databases.storage.flags import Flag
from coord.net.addresses import split_host_port

log = logging.getLogger("coord.agent")

RECORD: Final = "coord.adoption"
PATRONI_STATE: Final = "patroni.dynamic.json"
DROP_UNUSED: Final = """
SELECT slot_name, CASE WHEN NOT active THEN pg_drop_replication_slot(slot_name) END, active
FROM pg_replication_slots WHERE slot_type = 'physical' AND slot_name = ANY(%s)"""


@dataclass(frozen=True, slots=True)
class AdoptionRecord:
    member: str
    """Clones receive the file too, and ignore it."""
    keeps_upstream: bool
    """It was a standby, and the agent has neither redirected nor promoted it."""
    upstream: str
    upstream_slot: str
    member_slots: list[str]
    """The slots that Patroni kept on this server for its other members."""


class Adoption:
    def __init__(self, settings: Postgres, member: str) -> None:
        self._settings = settings
        self._member = member

    def begin(self) -> None:
        """Records the state of a data directory that no agent has configured yet."""
        data = self._settings.data
        if (data / MANAGED_CONF).exists() or self._load():
            return
        standby = (data / Flag.STANDBY).exists()
        configured = Configuration(self._settings).configured() if standby else {}
        source = upstream_of(configured)
        upstream = f"{source.get('host', '')}:{source.get('port', 5432)}"
        slot = configured.get("primary_slot_name", "")
        self._save(
            AdoptionRecord(self._member, standby, upstream, slot, patroni_member_slots(data))
        )

    @property
    def keeps_upstream(self) -> bool:
        record = self._load()
        return record is not None and record.keeps_upstream

    def release_upstream(self) -> None:
        if record := self._load():
            self._save(replace(record, keeps_upstream=False))

    async def drop_former_slots(self, connector: Connector, primary: str) -> None:
        """For a standby that streams through the agent's slot. Raises CoordError."""
        record = self._load()
        if record is None or record.keeps_upstream:
            return
        unused = {connector.local: record.member_slots}
        # Outside of Patroni, a slot of that name on another server may have another owner.
        patroni = (self._settings.data / PATRONI_STATE).exists()
        if record.upstream_slot and (
            patroni or await _resolve(record.upstream) & await _resolve(primary)
        ):
            unused[primary] = [record.upstream_slot]
        in_use = False
        for address, names in unused.items():
            found = await connector.query(address, DROP_UNUSED, names) if names else []
            for name, _, active in found:
                in_use |= active
                if not active:
                    log.info("dropped the former replication slot %s on %s", name, address)
        if not in_use:
            remove_file(self._settings, RECORD)

    def _load(self) -> AdoptionRecord | None:
        try:
            record = AdoptionRecord(**json.loads((self._settings.data / RECORD).read_bytes()))
        except (OSError, ValueError, TypeError):
            return None
        return record if record.member == self._member else None

    def _save(self, record: AdoptionRecord) -> None:
        write_file(self._settings, RECORD, json.dumps(asdict(record)))


def upstream_of(configured: Mapping[str, str]) -> Mapping[str, Any]:
    """The parsed primary_conninfo."""
    try:
        return conninfo_to_dict(configured.get("primary_conninfo", ""))
    except psycopg.Error:
        return {}


def foreign_slots(data: Path) -> list[str]:
    """The replication slots on disk that are not the agent's."""
    names = (state.parent.name for state in data.glob("pg_replslot/*/state"))
    return sorted(name for name in names if not name.startswith("coord_"))


def patroni_member_slots(data: Path) -> list[str]:
    """Patroni drops every slot that is not permanent, ignored or a member's, so the rest are
    members' slots."""
    with suppress(OSError, ValueError, AttributeError, TypeError):
        state = json.loads((data / PATRONI_STATE).read_bytes())
        ignored = [one for one in state.get("ignore_slots") or () if one.get("type") != "logical"]
        uses_slots = state.get("postgresql", {}).get("use_slots", True)
        if uses_slots and all("name" in one for one in ignored):
            keys = ("slots", "permanent_slots", "permanent_replication_slots")
            kept = {name for key in keys for name in state.get(key) or ()}
            kept |= {one["name"] for one in ignored}
            return [name for name in foreign_slots(data) if name not in kept]
    return []


async def _resolve(address: str) -> set[object]:
    host, port = split_host_port(address)
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, port)
    except (OSError, ValueError):
        return set()
    return {one[4] for one in found}
