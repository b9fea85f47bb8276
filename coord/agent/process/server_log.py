"""Passes a database server's log on to the journal, with the priority that each line names.

No line is dropped. A blocked journal blocks the server, as if that wrote there itself, but not the
guardian's event loop. Standard library only.
"""

import logging
import os
import re
import select
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from coord.system import journal
from coord.system.logqueue import LINE_MAX
from coord.system.threads import NoThread, start_thread

RELAY_VARIABLE: Final = "COORD_RELAY_LOG"
"""The variable by which the agent asks for the relay."""
_LABEL: Final = re.compile(
    rb"(?<![\w\x80-\xff])([A-Z\x80-\xff]+)[ )]?:  |\[(Note|System|Warning|ERROR)\] "
)
_LEVEL_WITHIN: Final = 400
"""How many leading bytes are searched."""
_POSTGRES_NAMES: Final = (
    # Each in English, and then as PostgreSQL translates it for lc_messages.
    (logging.INFO, "DEBUG DEPURAÇÃO ОТЛАДКА НАЛАГОДЖЕННЯ გამართვა 디버그 调试 除錯"),
    (logging.INFO, "LOG LOGG DZIENNIK СООБЩЕНИЕ ЗАПИСУВАННЯ ჟურნალი 로그 日志 日誌"),
    (logging.INFO, "INFO INFORMACJA BİLGİ ИНФОРМАЦИЯ ІНФОРМАЦІЯ ინფორმაცია 정보 信息 資訊"),
    (logging.INFO, "NOTICE HINWEIS NOTIFICA NOTIS NOTA NOT UWAGA ЗАМЕЧАНИЕ ПОВІДОМЛЕННЯ 알림 注意"),
    (logging.WARNING, "WARNING WARNUNG ATTENTION ATTENZIONE VARNING OSTRZEŻENIE PERINGATAN AVISO"),
    (logging.WARNING, "UYARI ПРЕДУПРЕЖДЕНИЕ ПОПЕРЕДЖЕННЯ გაფრთხილება 경고 警告"),
    # ERROR ends a statement, and FATAL a session, such as one that comes too early.
    (logging.WARNING, "ERROR FEHLER ERREUR ERRORE ERRO FEL BŁĄD HATA ОШИБКА ПОМИЛКА შეცდომა"),
    (logging.WARNING, "오류 错误 錯誤"),
    (logging.WARNING, "FATAL FATALE FATALT KATASTROFALNY ВАЖНО ФАТАЛЬНО ფატალური 치명적오류"),
    (logging.WARNING, "致命错误 致命錯誤"),
    (logging.CRITICAL, "PANIC PANIK PANIKA PANICO PÂNICO KRİTİK ПАНИКА ПАНІКА პანიკა 손상"),
    (logging.CRITICAL, "灾难性错误 比致命错误还过分的错误 嚴重錯誤"),
)
_POSTGRES_LEVELS: Final = {
    name.encode(): level for level, names in _POSTGRES_NAMES for name in names.split()
}
"""Any other label, such as DETAIL or STATEMENT, continues the message before it."""
_MYSQL_LEVELS: Final = {b"Warning": logging.WARNING, b"ERROR": logging.ERROR}
_PRIMARY_AWAY: Final = re.compile(rb"(?i)error (re)?connecting to|packet from server.*: Lost conn")
"""Matches what a MariaDB or MySQL standby reports whenever its primary is down."""


def with_levels(lines: Iterable[bytes]) -> Iterator[tuple[int, bytes]]:
    """Adds levels. An item without a line end continues."""
    level, is_start = logging.INFO, True
    for line in lines:
        if is_start and not line.startswith(b"\t"):
            found = _LABEL.search(line, 0, _LEVEL_WITHIN)
            if not found:
                level = logging.INFO
            elif found[1]:
                level = _POSTGRES_LEVELS.get(found[1], level)
            else:
                level = _MYSQL_LEVELS.get(found[2], logging.INFO)
            if level == logging.ERROR and _PRIMARY_AWAY.search(line, 0, _LEVEL_WITHIN):
                level = logging.WARNING
        is_start = line.endswith(b"\n")
        yield level, line


class ServerLog:
    def __init__(self) -> None:
        self._writer: int | None = None
        self._ended = threading.Event()

    def descriptor(self) -> int:
        """The server's stderr: the relay, or without a thread the journal itself."""
        if self._writer is None:
            ends = os.pipe()
            try:
                start_thread(partial(self._relay, ends[0]), "server-log")
            except NoThread:
                for end in ends:
                    os.close(end)
                return 2
            self._writer = ends[1]
        return self._writer

    def close(self, timeout_s: float) -> None:
        """Waits for the last lines of a server that has exited."""
        if self._writer is not None:
            os.close(self._writer)
            self._writer = None
            self._ended.wait(timeout_s)

    def _relay(self, reader: int) -> None:
        with open(reader, "rb") as pipe:
            while not self._ended.is_set():
                with suppress(MemoryError):
                    for level, line in with_levels(iter(partial(pipe.readline, LINE_MAX), b"")):
                        _write(journal.prefix(level) + line.removesuffix(b"\n") + b"\n")
                    self._ended.set()


def _write(data: bytes) -> None:
    with suppress(OSError):
        while data:
            try:
                data = data[os.write(2, data) :]
            except BlockingIOError:
                select.select([], [2], [])
