"""Has a standby of a deployed database cloned again, through `coord-agent reinit` on its host.

The request is a file in the data directory, and the agent does the work. So the clone does not
depend on this process, and a further run finds the request and only waits.
"""

import math
import shlex
from collections.abc import Container, Iterator
from contextlib import closing, suppress
from typing import Final

from coord.agent.databases.storage.flags import Flag
from coord.agent.databases.storage.layout import MYSQL
from coord.api.v1 import types_pb2
from coord.core.replication import COMMITS_WAIT
from coord.deployment.model import Host, Unit
from coord.deployment.remote.survey import AGENT, main_file
from coord.deployment.rollout.gate import REPLICATING, HealthGate, NotHealthy
from coord.deployment.rollout.site import Site
from coord.errors import Conflict, NotFound, Unavailable

OWN_COMMITS: Final = (
    *("lacks recorded commits", "the primary never had", "errant transactions"),
    *("restored backup separates", "holds another database", "holds database"),
)
"""The words with which agents report data that the primary lacks."""
LIST: Final = (
    'cd /etc/coord/agents && if [ -e "$1" ]; then '
    'find "$1/" -ignore_readdir_race -mindepth 1 -maxdepth 1 -printf "%f/%i/"; fi'
)
REPORT_S: Final = 2.0
"""How long the nodes may still report the old data."""


def reinit_member(site: Site, group: str, member: str, *, yes: bool) -> None:
    """Has the standby cloned, until it replicates. Raises CoordError."""
    host, unit = _find(site, group, member)
    with closing(site.gate()) as gate:
        _Reinit(site, gate, host, unit).run(yes=yes)


def _find(site: Site, group: str, member: str) -> tuple[Host, Unit]:
    pairs = ((host, unit) for host in site.load().hosts for unit in host.units if unit.database)
    known = {f"{unit.group}/{unit.member}": (host, unit) for host, unit in pairs}
    if (name := f"{group}/{member}") not in known:
        raise NotFound(
            f"{name} is not a member of a database in deploy.toml; those are: "
            f"{', '.join(known) or 'none'}"
        )
    return known[name]


class _Reinit:
    def __init__(self, site: Site, gate: HealthGate, host: Host, unit: Unit) -> None:
        self._site, self._gate, self._host, self._unit = site, gate, host, unit
        self._name = (unit.group, unit.member)
        self._command = (AGENT, "--config", main_file(unit), "reinit", "/".join(self._name))
        self._marker = "PG_VERSION" if unit.database == "postgres" else MYSQL.marker
        """A file that every copy has, and that only a clone replaces."""
        # A lock would keep deployments away for hours, including one that repairs the clone.
        self._connection = site.connect(host, lock=False)

    def run(self, *, yes: bool) -> None:
        console, (group, member) = self._site.console, self._name
        if Flag.REINIT in (before := self._files()):
            console.say(f"a clone of {member} has been requested already", err=True)
        else:
            primary = self._check()
            others = (one for one in self._gate.group(group).members if one.id != member)
            if not any(map(_replicates, others)):
                console.show_note(
                    f"No other standby replicates. Until the clone is complete, {group} may be "
                    f'unable to fail over, and with synchronous = "strict" it commits nothing.'
                )
            if not yes:
                console.confirm(f"Set the data of {group}/{member} aside, and clone {primary}?")
                self._check()  # The answer may have taken a while.
        with console.warn_if_stopped(
            f"If the agent has got the request, it goes on: run this again to wait for it. To "
            f"withdraw the request, {self._on_host()} --cancel"
        ):
            if Flag.REINIT not in before:
                self._connection.call("run", *self._command, "--yes")
            console.say(f"waiting until {member} is cloned and replicates", err=True)
            timeout_s = self._gate.timeout_s if self._site.cluster.timeout_ms else math.inf
            self._gate.wait(self._problems, hold_s=REPORT_S, timeout_s=timeout_s)
        if self._files().get(self._marker) == before.get(self._marker):
            raise Conflict(
                f"{member} still has its old data, because it was promoted or the request was "
                f"withdrawn",
                next=f"coordctl status {group}",
            )

    def _on_host(self) -> str:
        return f"run on {self._host.name}: sudo {shlex.join(self._command)}"

    def _files(self) -> dict[str, str]:
        """The inode of each entry of the data directory."""
        words = self._connection.call("run", "sh", "-c", LIST, "sh", self._unit.data).split("/")
        return dict(zip(words[::2], words[1::2], strict=False))

    def _check(self) -> str:
        """Returns the primary. Raises CoordError unless its data can replace the member's."""
        gate, (group, name) = self._gate, self._name
        gate.begin(())
        gate.nodes.clear()  # The wait is only for this member.
        if gate.status is None:
            raise Unavailable(f"nothing was changed: {gate.why_unknown}")
        member, slot = gate.member(self._name), self._slot()
        primary = gate.member((group, slot.owner))
        if slot.owner == name:
            raise Conflict(f"{name} is the primary", next=f"coordctl switchover {group}")
        if slot.moving_to or member.switchover_target:
            raise Conflict(f"the primary of {group} is being moved: try again afterwards")
        # Commits may be waiting for the very standby that is damaged.
        serves = slot.state in ("", "serving") or slot.state_detail.startswith(COMMITS_WAIT)
        if not serves or primary.state != "live" or primary.health == types_pb2.HEALTH_FAILED:
            raise Conflict(
                f"{group} has no working primary, so {name} may have the last good copy",
                next=f"coordctl explain {group}",
            )
        if member.state != "live":
            raise Conflict(
                f"the agent of {name} does not report, so nothing is known about its data",
                next=f"run on {self._host.name}: sudo systemctl start {self._unit.name}",
            )
        if reason := self._why_irreplaceable(member, primary, self._files()):
            raise Conflict(
                f"{name} may have commits that no other member has: {reason}",
                next=f"to set its data aside all the same, {self._on_host()}",
            )
        return primary.id

    def _why_irreplaceable(
        self, member: types_pb2.Member, primary: types_pb2.Member, files: Container[str]
    ) -> str:
        for text in (member.detail, member.replication.detail):
            if any(words in text for words in OWN_COMMITS):
                return text
        if _replicates(member):
            return ""
        if member.progress > primary.progress and not self._reaches(primary, member.progress):
            return f"it is ahead of {primary.id}"
        has_followed = Flag.BEHIND in files or (Flag.STANDBY in files and Flag.REWIND not in files)
        if not has_followed and (self._marker in files or Flag.VACANT in files):
            return f"it has yet to follow {primary.id}"
        return ""

    def _reaches(self, primary: types_pb2.Member, progress: int) -> bool:
        """Whether the primary reports this progress within its lease, and under the same term. A
        standby that fails reports its last commits before the primary's next heartbeat does."""
        gate, term = self._gate, self._slot().term

        def problems() -> Iterator[str]:
            if gate.member((self._unit.group, primary.id)).progress < progress:
                yield f"{primary.id} has reported less than {self._unit.member}"

        with suppress(NotHealthy):
            gate.wait(problems, timeout_s=primary.lease.ToMilliseconds() / 1000 + REPORT_S)
            return self._slot().term == term
        return False

    def _slot(self) -> types_pb2.Slot:
        return (*self._gate.group(self._unit.group).slots, types_pb2.Slot())[0]

    def _problems(self) -> Iterator[str]:
        member, name = self._gate.member(self._name), self._unit.member
        if Flag.REINIT in self._files():
            yield f"{name} has no new copy yet"
        elif member.slots or _replicates(member):
            return
        else:
            yield f"{name} does not replicate yet"
        yield self._gate.member_problem(self._name)


def _replicates(member: types_pb2.Member) -> bool:
    return member.state == "live" and member.replication.state in REPLICATING
