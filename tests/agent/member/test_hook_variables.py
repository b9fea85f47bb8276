"""What a program and its hooks are told in each transition."""

import pytest

import coord
from tests.support.agent.services import GROUP, open_service
from tools.polling import eventually

pytestmark = pytest.mark.slow

VARIABLES = "$COORD_ROLE $COORD_SLOT $COORD_TERM $COORD_PRIMARY $COORD_PRIMARY_ADDRESS"


async def start(service, host):
    def record(event, file):
        (path := service.folder / host / file).touch()
        return f"echo {event} {VARIABLES} >> {path}"

    tables = f"[process]\ncommand = \"sh -c '{record('', 'starts')}; exec sleep 1000'\"\n[hooks]\n"
    for hook in ("on_promote", "on_demote", "on_standby"):
        tables += f"{hook} = \"sh -c '{record(hook, 'calls')}'\"\n"
    await service.start(host, tables)


async def expect(service, host, *expected, file="calls", vacancy=False):
    """Consumes the recorded lines. `vacancy`: the group had no primary for a moment."""
    path = service.folder / host / file

    def lines():
        found = path.read_text().splitlines()
        return [line for line in found if not (vacancy and line == "on_standby standby 0")]

    await eventually(lambda: len(lines()) >= len(expected))
    assert lines() == list(expected)
    path.write_text("")


async def test_first_start_restart_switchover_and_stop(tmp_path):
    async with open_service(tmp_path) as service:
        a, b = (f"{host} {service.address(host)}" for host in "ab")
        await start(service, "a")
        await expect(service, "a", f"on_promote primary 0 1 {a}", vacancy=True)
        first_start = await eventually((tmp_path / "a/starts").read_text)
        assert first_start in (f"primary 0 1 {a}\n", "standby 0\n")  # The grant may come later.
        await start(service, "b")
        await expect(service, "b", f"on_standby standby 0 {a}")
        await expect(service, "b", f"standby 0 {a}", file="starts")

        await service.crash("a")
        await expect(service, "a", f"on_promote primary 0 1 {a}")
        await service.crash("b")
        await expect(service, "b", f"on_standby standby 0 {a}")

        await service.switch_to("b")
        demotion = (f"on_demote standby 0 1 {a}", f"on_standby standby 0 {b}")
        await expect(service, "a", *demotion, vacancy=True)
        await expect(service, "b", f"on_promote primary 0 2 {b}")

        await service.stop("b")
        await expect(service, "b", f"on_demote standby 0 2 {b}")
        await expect(service, "a", f"on_promote primary 0 3 {a}")


async def test_an_owner_is_the_primary_of_its_own_slot(tmp_path):
    async with (
        open_service(tmp_path, settings="slots = 2\n") as service,
        coord.Member(GROUP, "a", endpoints=service.cluster.endpoints, capacity=1) as first,
    ):
        await first.until_primary(0)
        await start(service, "b")
        term = (await service.agents["b"].until(serving=True))["term"]
        last = (tmp_path / "b/calls").read_text().splitlines()[-1]
        assert last == f"on_promote primary 1 {term} b {service.address('b')}"


async def test_a_standby_learns_the_new_address_of_the_same_primary(tmp_path):
    async with open_service(tmp_path, settings='failover = "manual"\n') as service:
        for address in ("127.0.0.1:1", "127.0.0.1:2"):
            endpoints = service.cluster.endpoints
            async with coord.Member(GROUP, "a", endpoints=endpoints, address=address) as primary:
                await primary.until_primary()
                if not service.agents:
                    await start(service, "b")
                await expect(service, "b", f"on_standby standby 0 a {address}")
