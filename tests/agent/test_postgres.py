"""Three real PostgreSQL servers, customers who pay at each of them, and everything that kills."""

import struct
import time
from pathlib import Path

from coord.agent.actions import Grant, Start, Stop
from coord.agent.config.load import load
from coord.agent.supervisor import Rules, Supervisor
from coord.errors import ConfigError
from tools.harness.haproxy import haproxy
from tools.harness.postgres import AGENT, MEMBERS, PostgresGroup, until
from tools.harness.workload import PaymentClient, overlaps


class Silent(PostgresGroup):
    """Standbys that have nothing new say nothing."""

    agent = AGENT.replace(
        "options = [",
        'options = ["wal_sender_timeout=1min", "wal_receiver_timeout=1min", '
        '"wal_receiver_status_interval=1min", ',
    )


async def test_no_acknowledged_commit_is_lost_and_never_do_two_servers_take_any() -> None:
    async with Silent(synchronous="on", fsync=False, nodes=1) as group, haproxy(group) as anywhere:
        payers = [
            PaymentClient(group.dsn(name), 10**9 * place) for place, name in enumerate(MEMBERS, 1)
        ]
        guest = PaymentClient(anywhere)
        payers.append(guest)
        for payer in payers:
            payer.start()
        first = await group.primary()
        its_customer = payers[MEMBERS.index(first)]
        await its_customer.paid_after(0)

        # The server alone: it is started again where it is.
        await group.kill_server(first)
        await its_customer.paid_after(time.monotonic())
        assert await group.primary() == first
        await group.wait_until_healthy()

        # All of its host's processes: another one follows, when the lease is over.
        await group.kill_host(first)
        second = await group.primary(other_than=first)
        await payers[MEMBERS.index(second)].paid_after(time.monotonic())
        await guest.paid_after(time.monotonic())

        # It comes back with another database's data, and is told so.
        await group.agents[first].wait()
        control = group.folder / first / "data/global/pg_control"
        stored = control.read_bytes()
        control.write_bytes(struct.pack("=Q", 42) + stored[8:])
        await group.start(first)
        await until(
            lambda: _says(group, first, "is another database's: its system identifier is 42")
        )

        # With its own, it is rewound to the second one's, and may follow again.
        group.agents[first].terminate()
        await group.agents[first].wait()
        control.write_bytes(stored)
        await group.start(first)
        assert await group.wait_until_healthy() == second
        await group.switchover()
        third = await group.primary(other_than=second)
        await payers[MEMBERS.index(third)].paid_after(time.monotonic())
        await guest.paid_after(time.monotonic())

        for payer in payers:
            await payer.stop()
        assert [await payer.lost(group.dsn(third)) for payer in payers] == [set()] * 4
        payments = [payment for payer in payers for payment in payer.payments]
        assert len({payment.timeline for payment in payments}) == 3
        assert overlaps(payments) == 0

        # A commit that waits for a lost standby is let go, also if nobody else writes. By itself
        # PostgreSQL looks again when the other standby reports, which takes 15 s here.
        assert await group.wait_until_healthy() == third
        await group.kill_host(second)
        begun_s = time.monotonic()
        async with await group.connect(third) as customer:
            await customer.execute("INSERT INTO payments VALUES (0)")
        assert time.monotonic() - begun_s < 8


async def _says(group: PostgresGroup, name: str, sentence: str) -> bool:
    return sentence in group.log(name)


def test_a_standby_that_becomes_primary_while_it_is_being_cloned_is_prepared_anew() -> None:
    supervisor = Supervisor(Rules(role_specific_start=True))
    grant = Grant(0, 1)
    assert Start(None) in supervisor.joined(0)
    supervisor.renewed(0, left_ms=1000, lease_ms=1000)
    assert any(isinstance(action, Stop) for action in supervisor.promoted(0, grant))
    assert Start(grant) in supervisor.exited(1, "called off")


def test_everything_that_is_wrong_with_the_section_is_told_at_once(tmp_path: Path) -> None:
    (tmp_path / "agent.toml").write_text(
        '[member]\ngroup = "orders"\nid = "db-1"\nendpoints = ["127.0.0.1:7101"]\n'
        '[postgres]\naccount = "root"\noptions = ["shared_buffers"]\nsynchronus = "on"\n'
    )
    told = _refusal(tmp_path / "agent.toml")
    for fault in (
        "data: is missing",
        "[member] address must say",
        "refuse to run as root",
        "password_file: is missing",
        "'shared_buffers' is not NAME=VALUE",
        "did you mean 'synchronous'?",
    ):
        assert fault in told


def _refusal(path: Path) -> str:
    try:
        load(path)
    except ConfigError as error:
        return str(error)
    raise AssertionError("it was taken")
