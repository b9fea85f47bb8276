"""What the cluster has posted so far, which a new leader continues from.

It is not replicated state. The leader changes it after each delivery, the nodes pass it on in their
reports, and each keeps it in a file. An outdated copy only makes a leader repeat a message, or omit
the end of a warning that its predecessor posted just before it died.
"""

import asyncio
import logging
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from coord.core.warnings import StatusWarning
from coord.server.notifications.lasting import Key
from coord.store.v1 import peer_pb2
from coord.system.files import write_atomically
from coord.system.thread_pool import in_background

log = logging.getLogger("coord.server")

FILE_NAME: Final = "notified"
SUMMARY_CHARS_MAX: Final = 150


class NotifierProgress:
    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / FILE_NAME
        self.record = peer_pb2.Notified()
        """Replaced, never modified."""
        self._stored = self.record

    @property
    def posted(self) -> dict[Key, str]:
        """The summary of each warning whose start was posted, and whose end was not."""
        return {
            Key(one.code, one.group, one.member, one.node, one.router): one.summary
            for one in self.record.warnings
        }

    async def load(self, now_ms: int) -> None:
        """Without a file, the failovers before `now_ms` are history, and are never posted."""
        try:
            content = await in_background(self._path.read_bytes)
            self.record = self._stored = peer_pb2.Notified.FromString(content)
        except (OSError, DecodeError):
            self.record = self._stored = peer_pb2.Notified()
        if not (self.record.sequence or self.record.since_ms):
            self.record = peer_pb2.Notified(since_ms=now_ms)

    async def store(self) -> None:
        """Does nothing unless the record has changed."""
        if (record := self.record) is not self._stored:
            self._stored = record
            try:
                await in_background(write_atomically, self._path, record.SerializeToString())
            except OSError as error:
                log.error(f"the file '{FILE_NAME}' cannot be written", extra={"why": str(error)})

    async def forget(self) -> None:
        """So that a URL that is set much later does not get the failovers since now."""
        self.record = self._stored = peer_pb2.Notified()
        with suppress(OSError):
            await asyncio.to_thread(self._path.unlink)

    def adopt_newest(self, reports: Iterable[peer_pb2.NotifierReport]) -> None:
        for report in reports:
            if _version(report.notified) > _version(self.record):
                self.record = peer_pb2.Notified()
                self.record.CopyFrom(report.notified)

    def is_behind(self, others: Iterable[peer_pb2.NotifierReport]) -> bool:
        """Whether one of them has a newer record, which it is about to send."""
        return any(_version(other) > _version(self.record) for other in others)

    def add_to_report(
        self, own: peer_pb2.NotifierReport, others: Iterable[peer_pb2.NotifierReport]
    ) -> None:
        """The record itself is sent only while another node lacks it."""
        own.raft_term, own.sequence = version = _version(self.record)
        if any(_version(other) < version for other in others):
            own.notified.CopyFrom(self.record)

    def advance(
        self,
        raft_term: int,
        index: int,
        started: Mapping[Key, StatusWarning],
        ended: Collection[Key],
    ) -> None:
        """Notes that the failovers up to this log index, and these changes, have been posted."""
        posted = {key: text for key, text in self.posted.items() if key not in ended}
        posted |= {key: one.summary[:SUMMARY_CHARS_MAX] for key, one in started.items()}
        self.record = peer_pb2.Notified(
            raft_term=max(raft_term, self.record.raft_term),
            sequence=self.record.sequence + 1,
            index=index,
            warnings=[
                peer_pb2.NotifiedWarning(**key._asdict(), summary=text)
                for key, text in posted.items()
            ],
        )


def _version(one: peer_pb2.Notified | peer_pb2.NotifierReport) -> tuple[int, int]:
    return one.raft_term, one.sequence
