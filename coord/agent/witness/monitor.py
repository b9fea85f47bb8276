"""Watches the processes of local members, and detects when all of a member's have exited.

A process registers itself, or is added by a registered one. The only proof of exit is a pidfd,
which becomes readable when the process's last thread is gone. A closed connection proves nothing.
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
from coord.agent.witness import registry
from coord.agent.witness.registry import MonitoredMember
from coord.errors import Conflict, NotFound, TooMuch, Unavailable
from coord.interfaces import RandomSource
from coord.system.file_calls import in_file_thread

log = logging.getLogger("coord.agent.witness")

MEMBERS_MAX = 4096
"""Each member takes a file descriptor, and an entry in a file that every registration rewrites."""


class Witness:
    def __init__(
        self, directory: Path, rng: RandomSource, on_exit: Callable[[MonitoredMember], object]
    ) -> None:
        """`on_exit` is called when every process that held a member's authority has exited."""
        self._directory = directory
        self._rng = rng
        self._on_exit = on_exit
        self._members: dict[str, MonitoredMember] = {}
        """By the digest of their secret."""
        self._watched: dict[tuple[int, int], int] = {}
        """(pid, start time) -> pidfd"""
        self._changed = False
        self._saving: asyncio.Task[Exception | None] | None = None

    def resume(self, ended: Container[str] = ()) -> None:
        """Loads the previous agent's registrations, and reports members that have exited since.

        `ended` lists members ("group/id") whose programs have certainly exited, even if their
        guardians could not report it.
        """
        for entry in registry.read(self._directory):
            entry.ended |= entry.guarded and f"{entry.group}/{entry.member}" in ended
            self._members[_digest(entry)] = entry
            for pid, start_time in list(entry.holders.items()):
                try:
                    self._watch(pid, start_time)
                except NotFound:
                    del entry.holders[pid]
                except Unavailable as error:
                    log.warning("%s/%s: %s", entry.group, entry.member, error.message)
            self._check_exited(entry)
        self._save()

    def register(self, group: str, member: str, holders: Mapping[int, int]) -> str:
        """Returns the witness id for the member's session.

        `holders` maps each pid to the start time that the process claims. Raises NotFound if there
        is no such process, TooMuch or Unavailable.
        """
        for digest, entry in self._members.items():
            if (entry.group, entry.member) == (group, member) and holders.items() <= (
                entry.holders.items()
            ):
                return digest
        secret = self._rng.token(32).hex()
        return self._add(
            MonitoredMember(group=group, member=member, secret=secret, holders=dict(holders))
        )

    def guard(
        self, group: str, member: str, holders: Mapping[int, int], secret: str = ""
    ) -> MonitoredMember:
        """Registers one of this agent's own programs. Its guardian determines when it has exited.

        `secret` is that of the previous agent's registration, if the session continues.
        """
        self._members = {
            digest: entry
            for digest, entry in self._members.items()
            if not (entry.guarded and (entry.group, entry.member) == (group, member))
        }
        entry = MonitoredMember(
            group=group,
            member=member,
            secret=secret or self._rng.token(32).hex(),
            holders=dict(holders),
            guarded=True,
        )
        self._add(entry)
        return entry

    def _add(self, entry: MonitoredMember) -> str:
        if len(self._members) >= MEMBERS_MAX:
            raise TooMuch(f"this agent already watches {MEMBERS_MAX} members, which is the limit")
        for pid, start_time in entry.holders.items():
            # A guardian reports the end of its program itself.
            with suppress(*((NotFound, Unavailable) if entry.guarded else ())):
                self._watch(pid, start_time)
        self._members[_digest(entry)] = entry
        self._save()
        return _digest(entry)

    def add_holder(self, witness: str, by: int, pid: int, start_time: int) -> None:
        """Adds `pid` to the holders of a member's authority. The caller, `by`, must be a holder.

        Acknowledge only after `saved` has returned: the next agent must wait for this process too.
        """
        entry = self._members.get(witness)
        if entry is None or by not in entry.holders:
            raise Conflict("only a process that holds a member's authority can share it")
        self._watch(pid, start_time)
        entry.holders[pid] = start_time
        self._save()

    def forget(self, entry: MonitoredMember) -> None:
        """Removes a member that has closed its session itself."""
        if self._members.pop(_digest(entry), None) is not None:
            self._save()

    async def saved(self) -> None:
        """Waits until the file has all changes so far. Raises Unavailable."""
        if self._saving is not None and (error := await asyncio.shield(self._saving)):
            raise Unavailable(f"the agent cannot write to {self._directory}: {error}")

    def close(self) -> None:
        for process in list(self._watched):
            self._unwatch(*process)

    def __len__(self) -> int:
        return len(self._members)

    def _watch(self, pid: int, start_time: int) -> None:
        """Raises NotFound if the process is certainly gone, Unavailable if that is unknown."""
        if (pid, start_time) in self._watched:
            return
        try:
            pidfd = open_process(pid, start_time)
        except ProcessLookupError:
            raise NotFound(f"process {pid} has ended, or is not on this host") from None
        except OSError as error:
            raise Unavailable(f"cannot watch process {pid}: {error.strerror}") from None
        self._watched[pid, start_time] = pidfd
        asyncio.get_running_loop().add_reader(pidfd, self._handle_process_exit, pid, start_time)

    def _unwatch(self, pid: int, start_time: int) -> None:
        pidfd = self._watched.pop((pid, start_time))
        asyncio.get_running_loop().remove_reader(pidfd)
        os.close(pidfd)

    def _handle_process_exit(self, pid: int, start_time: int) -> None:
        self._unwatch(pid, start_time)
        for entry in list(self._members.values()):
            if entry.holders.get(pid) == start_time:
                del entry.holders[pid]
                self._check_exited(entry)
        self._save()

    def _check_exited(self, entry: MonitoredMember) -> None:
        if entry.has_exited():
            del self._members[_digest(entry)]
            self._on_exit(entry)
        elif not entry.holders:
            # Its guardian was killed without reporting, so some of its processes may be alive.
            del self._members[_digest(entry)]

    def _save(self) -> None:
        """Saves in the background, because a slow disk must not delay heartbeats."""
        self._changed = True
        if self._saving is None or self._saving.done():
            self._saving = asyncio.create_task(self._write())

    async def _write(self) -> Exception | None:
        failure = None
        while self._changed:
            self._changed, failure = False, None
            copies = [
                replace(entry, holders=dict(entry.holders)) for entry in self._members.values()
            ]
            try:
                await in_file_thread(registry.write, self._directory, copies)
            except OSError as error:
                log.warning("cannot save the witness registrations: %s", error)
                failure = error
        return failure


def _digest(entry: MonitoredMember) -> str:
    return hashlib.sha256(bytes.fromhex(entry.secret)).hexdigest()
