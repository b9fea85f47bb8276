"""Keeps a command with one cluster. `coord.client.transport.binding` has the rules."""

import click
from google.protobuf.message import Message

from coord.cli.rpc.channels import CliChannels
from coord.client.transport.binding import Answer, ClusterBinding
from coord.client.transport.survey import TIMEOUT_S, Metadata, ask_node, survey
from coord.core.identity import ClusterIdentity
from coord.errors import CoordError
from coord.interfaces import MemberMs
from coord.wire.identity import is_foreign_error


class ClusterGuard:
    """Unlike the SDK, coordctl must also read from nodes that do not know their cluster yet."""

    def __init__(
        self, channels: CliChannels, credentials: Metadata, expected: ClusterIdentity
    ) -> None:
        self._channels = channels
        self.credentials = credentials
        self._binding = ClusterBinding(channels.endpoints, expected)
        self._survey_due = self._binding.must_ask
        self._answers: dict[str, Answer] = {}

    @property
    def identity(self) -> ClusterIdentity:
        return self._binding.identity or self._binding.expected

    async def check(self, timeout_s: float) -> None:
        """Call before each round over the nodes. Raises Conflict if the endpoints disagree, or if
        none of them leads to the cluster."""
        if not self._survey_due:
            return
        binding, problem = self._binding, self._binding.problem

        async def ask(endpoint: str) -> Answer:
            channel = self._channels.channel(endpoint)
            wait_s = min(timeout_s / 2, TIMEOUT_S * self._channels.timeout_factor)
            return await ask_node(channel, self.credentials, wait_s)

        self._answers = await survey(self._channels.endpoints, ask, binding)
        now = MemberMs(0)  # The rules that need a clock are for members.
        binding.settle(self._answers, now)
        if error := binding.verdict(now):
            raise error
        self._survey_due, binding.must_ask = not binding.identity, False
        if binding.problem not in ("", problem):
            click.echo(f"warning: {binding.problem}", err=True)

    def metadata(self, endpoint: str, *, changing: bool = False) -> Metadata:
        """Raises Unavailable for another cluster's endpoint: the oldest nodes refuse no call."""
        answer = self._answers.get(endpoint)
        if answer and answer.identity and not answer.identity.matches(self.identity):
            self._survey_due = True
            raise self._binding.refusal(endpoint)
        if self._is_undecided(endpoint) and not changing:
            return self.credentials
        return (*self.credentials, *self._binding.metadata())

    def note_response(self, endpoint: str, response: Message, *, changing: bool = False) -> None:
        """Raises Unavailable if a read was answered by another cluster."""
        header = getattr(response, "header", None)
        if header is None or not header.cluster_id or self._binding.admit(header) or changing:
            return
        if not (self._is_undecided(endpoint) and header.cluster_id == self.identity.id):
            self._survey_due = True
            raise self._binding.refusal(endpoint)

    def note_failure(self, endpoint: str, error: CoordError) -> CoordError:
        """Returns the error to report."""
        if not is_foreign_error(error):
            return error
        self._survey_due = True
        return self._binding.refusal(endpoint)

    def _is_undecided(self, endpoint: str) -> bool:
        """Whether the node has applied too little of the log to confirm the cluster."""
        answer = self._answers.get(endpoint)
        if answer is None:
            return False
        return not answer.identity or (bool(self.identity.uid) and not answer.identity.uid)
