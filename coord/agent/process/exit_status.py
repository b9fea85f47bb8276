"""How a process under a guardian has ended.

The guardian sends this as text, which agents and guardians of different releases exchange. This is
the only module that interprets the text.
"""

import signal
from dataclasses import dataclass
from typing import Final, Self

from coord.agent.process.linux import describe_exit

_SHELL_CODES: Final = {
    **{describe_exit(code): code for code in range(256)},
    **{describe_exit(-number): 128 + number for number in range(1, signal.NSIG)},
}


@dataclass(frozen=True, slots=True)
class ExitStatus:
    text: str
    """For messages, such as "exit code 1" or "killed by SIGTERM"."""
    code: int | None = None
    """As a shell reports it. None if the process was not started, or its end was not seen."""
    left_processes: bool = False
    """Other processes outlived the first one, and were killed."""

    @classmethod
    def parse(cls, text: str, *, left_processes: bool = False) -> Self:
        return cls(text, _SHELL_CODES.get(text), left_processes)

    @property
    def succeeded(self) -> bool:
        return self.code == 0

    @property
    def was_started(self) -> bool:
        """False if the guardian has created no process. A missing program exits with 127."""
        return not self.text.startswith("not started: ")

    def __str__(self) -> str:
        return self.text


GUARDIAN_KILLED: Final = ExitStatus("its guardian was killed")
