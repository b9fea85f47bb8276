"""What a rollout needs from the command that runs it. coord/cli/site.py implements it."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, Protocol, TypeVar

from google.protobuf.message import Message

from coord.config import Config
from coord.config.diff import Difference

Response = TypeVar("Response", bound=Message)


class NodeClient(Protocol):
    """Calls the nodes' API. Raises CoordError."""

    def call(self, request: Message, response_type: type[Response]) -> Response: ...

    def call_each(
        self, request: Message, response_type: type[Response]
    ) -> tuple[list[Response], dict[str, Exception]]:
        """Asks every node once. Returns the responses, and the other endpoints' errors."""

    def close(self) -> None: ...


class RunningCluster(Protocol):
    """The running cluster. Its operations print their own progress, and raise if they fail."""

    timeout_ms: int | None
    """The operator's limit for each wait, if there is one."""

    def connect(self, timeout_ms: int) -> NodeClient: ...

    def needs_ssh_prompt(self, deploy_file: Path, config: Config) -> bool:
        """Whether only ssh tunnels reach the nodes, and none can be opened without a prompt."""

    def compare_settings(self) -> list[Difference]:
        """How the cluster differs from cluster.toml."""

    def apply_settings(self) -> None: ...

    def violations(self, client: NodeClient) -> list[str]:
        """What `coordctl verify` finds, through a client from `connect`."""

    def restart_programs(self, group: str, members: tuple[str, ...], *, yes: bool) -> None:
        """Restarts those with pending settings. `yes` accepts downtime."""

    def switch_over(self, group: str, slot: int, *, to: str = "", reason: str = "") -> None:
        """By default to the best standby, and in the name of `coordctl deploy`."""


class Terminal(Protocol):
    """The operator's terminal."""

    def say(self, line: str, *, err: bool = False) -> None:
        """Prints one line, without the control characters that a host may have put into it."""

    def log(self, text: str) -> None:
        """Prints to stderr as it is."""

    def show_waiting(self, problem: str) -> None: ...

    def show_note(self, text: str) -> None: ...

    def show_plan(self, plan: dict[str, Any]) -> None: ...

    def show_success(self, text: str) -> None: ...

    def confirm(self, question: str) -> None:
        """Ends the command unless the answer is yes."""

    def password_prompt(self) -> Callable[[str], str] | None:
        """None if nobody could answer."""

    def progress_only(self) -> AbstractContextManager[None]:
        """Keeps what is printed inside out of the command's result, if that is JSON."""

    def warn_if_stopped(self, text: str) -> AbstractContextManager[None]:
        """Prints the text if an error or the operator ends the block."""
