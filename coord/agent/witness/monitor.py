"""The witness: sees processes of this host end, and tells the coordinator.

A process registers itself, or is entrusted by one that is registered. What proves its end is a
pidfd, which the kernel makes readable when its last thread is gone. Connections prove nothing.
"""

import asyncio
import hashlib
import logging
import os
from collections.abc import Callable, Container, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from coord.agent.process.procfs import open_process
from coord.agent.witness import registry as wards
from coord.agent.witness.registry import MonitoredMember
from coord.errors import Conflict, NotFound, TooMuch, Unavailable
from coord.ports import RandomSource

log = logging.getLogger("coord.agent.witness")

MEMBERS_MAX = 4096
"""Each holds a file descriptor and a line of the file that every new one rewrites."""


class Witness:
    def __init__(
        self, folder: Path, rng: RandomSource, ended: Callable[[MonitoredMember], object]
    ) -> None:
        """`ended`: every process that held a member's authority is gone."""
        self._folder = folder
        self._rng = rng
        self._ended = ended
        self._wards: dict[str, MonitoredMember] = {}
        self._watched: dict[tuple[int, int], int] = {}
        """(pid, birth) -> pidfd"""
        self._changed = False
        self._saving: asyncio.Task[Exception | None] | None = None

    def resume(self, ended: Container[str] = ()) -> None:
        """Goes on with the last agent's wards; who has ended meanwhile is told now.

        `ended`: members ("group/id") whose programs certainly have, though their guardians may have
        had no time to say so.
        """
        for ward in wards.read(self._folder):
            ward.ended |= ward.guarded and f"{ward.group}/{ward.member}" in ended
            self._wards[_digest(ward)] = ward
            for pid, birth in list(ward.holders.items()):
                try:
                    self._watch(pid, birth)
                except NotFound:
                    del ward.holders[pid]
                except Unavailable as error:
                    log.warning("%s/%s: %s", ward.group, ward.member, error.message)
            self._look_at(ward)
        self._save()

    def register(self, group: str, member: str, holders: Mapping[int, int]) -> str:
        """What the member shall name as its witness. `holders`: pid -> birth, as they say
        themselves. Raises NotFound if there is no such process, TooMuch, Unavailable."""
        for known, ward in self._wards.items():
            if (ward.group, ward.member) == (group, member) and holders.items() <= (
                ward.holders.items()
            ):
                return known
        secret = self._rng.token(32).hex()
        return self._add(
            MonitoredMember(group=group, member=member, secret=secret, holders=dict(holders))
        )

    def guard(
        self, group: str, member: str, holders: Mapping[int, int], secret: str = ""
    ) -> MonitoredMember:
        """The same for a program of this agent, which has ended when its guardian says so.
        `secret`: of the last agent's ward, if its session goes on."""
        self._wards = {
            known: ward
            for known, ward in self._wards.items()
            if not (ward.guarded and (ward.group, ward.member) == (group, member))
        }
        ward = MonitoredMember(
            group=group,
            member=member,
            secret=secret or self._rng.token(32).hex(),
            holders=dict(holders),
            guarded=True,
        )
        self._add(ward)
        return ward

    def _add(self, ward: MonitoredMember) -> str:
        if len(self._wards) >= MEMBERS_MAX:
            raise TooMuch(f"this agent watches {MEMBERS_MAX} members, as many as it can")
        for pid, birth in ward.holders.items():
            # A guardian reports the end of its program itself.
            with suppress(*((NotFound, Unavailable) if ward.guarded else ())):
                self._watch(pid, birth)
        self._wards[_digest(ward)] = ward
        self._save()
        return _digest(ward)

    def entrust(self, witness: str, by: int, pid: int, birth: int) -> None:
        """One more process holds the authority. `by`: the one that says so, which must hold it.
        Confirm only after `saved`: the next agent must wait for this process, too."""
        ward = self._wards.get(witness)
        if ward is None or by not in ward.holders:
            raise Conflict("only a process that holds a member's authority can share it")
        self._watch(pid, birth)
        ward.holders[pid] = birth
        self._save()

    def forget(self, ward: MonitoredMember) -> None:
        """The member said goodbye itself."""
        if self._wards.pop(_digest(ward), None) is not None:
            self._save()

    async def saved(self) -> None:
        """Waits until the file has all changes so far. Raises Unavailable."""
        if self._saving is not None and (error := await asyncio.shield(self._saving)):
            raise Unavailable(f"the agent cannot write to {self._folder}: {error}")

    def close(self) -> None:
        for process in list(self._watched):
            self._unwatch(*process)

    def __len__(self) -> int:
        return len(self._wards)

    def _watch(self, pid: int, birth: int) -> None:
        """Raises NotFound if the process is certainly gone, Unavailable if that is unknown."""
        if (pid, birth) in self._watched:
            return
        try:
            pidfd = open_process(pid, birth)
        except ProcessLookupError:
            raise NotFound(f"process {pid} has ended, or is not on this host") from None
        except OSError as error:
            raise Unavailable(f"cannot watch process {pid}: {error.strerror}") from None
        self._watched[pid, birth] = pidfd
        asyncio.get_running_loop().add_reader(pidfd, self._gone, pid, birth)

    def _unwatch(self, pid: int, birth: int) -> None:
        pidfd = self._watched.pop((pid, birth))
        asyncio.get_running_loop().remove_reader(pidfd)
        os.close(pidfd)

    def _gone(self, pid: int, birth: int) -> None:
        self._unwatch(pid, birth)
        for ward in list(self._wards.values()):
            if ward.holders.get(pid) == birth:
                del ward.holders[pid]
                self._look_at(ward)
        self._save()

    def _look_at(self, ward: MonitoredMember) -> None:
        if ward.over():
            del self._wards[_digest(ward)]
            self._ended(ward)
        elif not ward.holders:
            # Its guardian was killed and said nothing: some of its processes may be alive.
            del self._wards[_digest(ward)]

    def _save(self) -> None:
        """In the background: a slow disk must not delay heartbeats."""
        self._changed = True
        if self._saving is None or self._saving.done():
            self._saving = asyncio.create_task(self._write())

    async def _write(self) -> Exception | None:
        failure = None
        while self._changed:
            self._changed, failure = False, None
            copies = [replace(ward, holders=dict(ward.holders)) for ward in self._wards.values()]
            try:
                await asyncio.to_thread(wards.write, self._folder, copies)
            except (OSError, RuntimeError) as error:  # RuntimeError: no thread could be started.
                log.warning("the witness's file cannot be written: %s", error)
                failure = error
        return failure


def _digest(ward: MonitoredMember) -> str:
    return hashlib.sha256(bytes.fromhex(ward.secret)).hexdigest()
