"""When a refused session is evidence against a standby."""

import pytest

from coord.agent.databases.checks.admission import (
    ANY,
    PER_ROUND,
    UNCONFIRMED_ROUNDS,
    AdmissionCheck,
    SessionKind,
)
from coord.api.v1.types_pb2 import Member
from coord.errors import Unavailable

SHOP = SessionKind("shop")
RUNNING = {
    "replication": {"state": "REPLICATION_STATE_STREAMING", "lag_ms": 0},
    "restart_pending": False,
}


class Servers:
    """The primary a and the standby b. An answer is about `kind`; None: there is none."""

    def __init__(self, kind=SHOP, on_b="refused", on_a=""):
        self.kind, self.on_b, self.on_a = kind, on_b, on_a
        self.a, self.b = (
            Member(id="a", address="a:1", slots=[0], **RUNNING),
            Member(id="b", **RUNNING),
        )
        self.listed, self.tried = [SHOP], []
        self.check = AdmissionCheck("b", self)

    async def kinds(self, own, primary):
        return self.listed

    async def why_refused(self, kind, address):
        self.tried.append((kind, address))
        answer = "" if kind != self.kind else self.on_a if address else self.on_b
        if answer is None:
            raise Unavailable("no answer")
        return answer

    async def rounds(self, count):
        found = []
        for _ in range(count):
            await self.check.run_round([self.a, self.b])
            found.append(self.check.refusal)
        return found


async def test_only_refusals_in_a_row_count():
    servers = Servers(ANY)
    for interruption in ("", None):
        assert await servers.rounds(2) == ["", ""]
        servers.on_b = interruption
        await servers.rounds(1)
        servers.on_b = "refused"
    assert await servers.rounds(3) == ["", "", "refused"]


@pytest.mark.parametrize("answers", [{"on_a": "refused"}, {"on_a": None}, {"on_b": None}])
async def test_a_shared_fault_or_no_answer_proves_nothing_and_is_rarely_repeated(answers):
    servers = Servers(**answers)
    assert not any(await servers.rounds(200))
    assert 1 < servers.tried.count((SHOP, "")) < 10


async def test_a_standby_that_lags_may_lack_a_new_database():
    servers = Servers()
    servers.b.replication.lag_ms = 1500
    assert not any(await servers.rounds(20))
    servers.b.replication.lag_ms = 0
    assert any(await servers.rounds(40))


@pytest.mark.parametrize(
    ("change", "rounds"),
    [({"on_b": ""}, 1), ({"on_a": "refused"}, 1), ({"on_a": None}, UNCONFIRMED_ROUNDS)],
)
async def test_a_refusal_ends_with_its_evidence(change, rounds):
    servers = Servers()
    assert any(await servers.rounds(6))
    vars(servers).update(change)
    assert (await servers.rounds(rounds)).index("") == rounds - 1


async def test_a_refusal_outlasts_the_primary_but_not_a_promotion():
    servers = Servers()
    await servers.rounds(6)
    servers.a.Clear()
    assert all(await servers.rounds(100))
    servers.b.slots.append(0)
    assert await servers.rounds(1) == [""]


async def test_many_databases_are_tried_in_turn_and_only_on_the_standby():
    servers = Servers(on_b="")
    servers.listed = [SessionKind(str(number)) for number in range(10 * PER_ROUND)]
    await servers.rounds(12)
    assert set(servers.tried) == {(kind, "") for kind in (ANY, *servers.listed)}
    assert len(servers.tried) <= 12 * (PER_ROUND + 1)
