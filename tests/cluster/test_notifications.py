"""Real nodes post to a receiver on loopback."""

import signal
import sys

import pytest

from coord import Member
from coord.daemon.local import LocalCluster, spawn
from tests.support.cluster.coordctl import invoke_coordctl
from tests.support.webhook import SECRET, receiver
from tools.polling import eventually

pytestmark = pytest.mark.slow

GROUP = '[[group]]\nname = "g"\nlease = "6s"\n'
SETTING = '[notifications]\nurl_file = "webhook-url"\n'
PRIMARY = """
import asyncio, coord
async def main():
    async with coord.Member("g", "a") as member:
        await member.until_primary()
        print(flush=True)
        await asyncio.Event().wait()
asyncio.run(main())
"""


async def test_a_failover_is_posted_although_the_leader_died_and_the_receiver_was_down(tmp_path):
    async def output(command):
        text = " ".join((await invoke_coordctl(cluster, command)).output.split())
        assert SECRET not in text
        return text

    async def shows(command, text, expected=True):
        return (text in await output(command)) == expected

    async with receiver() as chat, LocalCluster(tmp_path, settings=GROUP) as cluster:
        assert "has no `url_file`" in await output("test-notification")
        (tmp_path / "webhook-url").write_text(f"\ufeff{chat.url} \r\n")
        cluster.config.write_text(cluster.config.read_text() + SETTING)
        for node in cluster.running:
            node.process.send_signal(signal.SIGHUP)
        await eventually(lambda: shows("test-notification", "The receiver accepted"))
        assert "This is a test message" in chat.texts.pop()

        log, endpoints = tmp_path / "a.log", cluster.endpoints
        a = await spawn(sys.executable, "-c", PRIMARY, log=log, pipe=True, endpoints=endpoints)
        await a.stdout.readline()
        async with Member("g", "b", endpoints=endpoints) as b:
            chat.answer = "503 Unavailable"
            a.kill()
            await a.wait()
            await cluster.kill(await cluster.leader())
            await b.until_primary()
            await eventually(lambda: shows("status", "answered with status 503"))
            assert "status 503" in await output("test-notification")
            chat.answer = "200 OK"
            await eventually(lambda: any("g: b took over from a" in text for text in chat.texts))
            await eventually(lambda: shows("status", "cannot post", expected=False))
            for command in ("status -o json", "history g", "audit", "node list -o json"):
                assert await output(command)
    files = [*tmp_path.glob("*.log"), *tmp_path.glob("data/*/*")]
    assert not [file for file in files if SECRET.encode() in file.read_bytes()]


@pytest.mark.extended
async def test_a_lasting_warning_ends_after_a_loss_of_the_majority(tmp_path):
    async def posted(text):
        await eventually(lambda: any(text in one for one in chat.texts), timeout_s=100)

    def knows_of_it(node):
        return b"node_unreachable" in (tmp_path / "data" / node / "notified").read_bytes()

    async with receiver() as chat:
        (tmp_path / "webhook-url").write_text(chat.url)
        async with LocalCluster(tmp_path, settings=SETTING) as cluster:
            await cluster.kill("n1")
            await posted("`coordctl help node_unreachable`")
            await eventually(lambda: all(map(knows_of_it, ("n2", "n3"))))
            await cluster.kill(leader := await cluster.leader())
            await posted("has had no majority")
            for name in ("n1", leader):
                await cluster.start(name)
            await posted("Resolved: `node n1 has not reported")
    assert sum("has had no majority" in text for text in chat.texts) == 1
