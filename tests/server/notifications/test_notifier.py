"""What three nodes post, in simulated time."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from coord.api.v1 import admin_pb2
from coord.config.load import parse
from coord.config.schema import Notifications
from coord.core.state import Cause, Move, Transition
from coord.core.warnings import GroupCode
from coord.errors import Conflict, Unavailable
from coord.server.notifications import pacing, webhook
from coord.server.notifications.notifier import Notifier
from coord.server.notifications.warnings import notification_warnings
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.store.v1 import peer_pb2
from coord.wire.warnings import add_warnings
from tests.support.clocks import simulated
from tests.support.server.one_node import OneNode

NAMES = ("n1", "n2", "n3")
CONFIG = """\
node = [{name = "n1", peer = "127.0.0.1:1", api = "127.0.0.1:2", http = "127.0.0.1:3"}]
cluster.name = "shop"
security.insecure = true
notifications.url_file = "webhook-url"
"""


class Cluster:
    """Its nodes share one state, and exchange reports every second."""

    def __init__(self, folder):
        self.url_file = folder / "webhook-url"
        self.url_file.write_text("http://127.0.0.1/first")
        self.config = parse(CONFIG, folder / "cluster.toml")
        self.nodes = {name: OneNode(name) for name in NAMES}
        self.state = self.nodes["n1"].state
        self.notifiers, self.tasks = {}, {}
        self.warnings, self.is_stale, self.is_down = [], False, False
        self.violations, self.rollback = [], ""
        self.attempts, self.texts, self.statuses = [], [], 0
        for name, node in self.nodes.items():
            node.state, node.reports = self.state, []
            self.config.data_dir(name).mkdir(parents=True)
        self.term = 0

    async def post(self, url, text):
        self.attempts.append(url)
        if self.is_down:
            raise Unavailable("status 503")
        self.texts.append(text)

    async def dispatch(self, *_):
        self.statuses += 1
        status = admin_pb2.GetStatusResponse(violations=self.violations, rollback=self.rollback)
        if self.is_stale:
            status.header.staleness.cause = "disks"
        add_warnings(status, [] if self.is_stale else self.warnings)
        return status.SerializeToString()

    def start(self, *names, url=True):
        for name in names or NAMES:
            node = self.nodes[name]
            node.reports = []
            config = self.config if url else replace(self.config, notifications=Notifications())
            self.notifiers[name] = notifier = Notifier(node, Headers(node), config)
            self.tasks[name] = asyncio.create_task(notifier.run(self.dispatch))

    def kill(self, *names):
        for name in names or NAMES:
            self.tasks.pop(name).cancel()

    def elect(self, leader):
        self.term += 1
        for name, node in self.nodes.items():
            node.leading, node.quorum = name == leader, bool(leader)
            header = OneNode.header(node)._replace(raft_term=self.term)
            node.header = partial(header._replace)

    def fail_over(self, group, old="a", new="b", cause=Cause.EXPIRED):
        self.state.applied += 1
        one = Transition(
            index=self.state.applied,
            group=group,
            at_ms=self.nodes["n1"].clock.wall_ms(),
            cause=cause,
            moves=(Move(old=old, new=new),),
            move_count=1,
        )
        self.state.history[group] = (*self.state.history.get(group, ()), one)

    async def after(self, seconds):
        """The messages of the next seconds."""
        for _ in range(seconds):
            await asyncio.sleep(1)
            reports = [peer_pb2.NodeReport(node=name) for name in self.tasks]
            for report in reports:
                self.notifiers[report.node].add_to_report(report)
            for node in self.nodes.values():
                node.reports = reports
                node.clock.ms += 1000
        texts, self.texts = self.texts, []
        return texts

    def status(self):
        return [one.message for one in notification_warnings(self.nodes["n3"])]


@pytest.fixture
def cluster(tmp_path, monkeypatch, caplog):
    cluster = Cluster(tmp_path)
    cluster.elect("n1")
    monkeypatch.setattr(webhook, "post", cluster.post)
    yield cluster
    assert not [one for one in caplog.get_records("call") if one.exc_info]


def lost(member="b", text="is lost", group="db"):
    return GroupCode.MEMBER_LOST(f"{member} {text}", "; start it", group=group, member=member)


@simulated
async def test_a_failover_is_posted_once_and_a_planned_move_is_not(cluster):
    cluster.start()
    assert await cluster.after(5) == []
    cluster.fail_over("web", cause=Cause.SWITCHOVER)
    cluster.fail_over("db", new="")
    cluster.fail_over("db", old="")
    [text] = await cluster.after(3)
    assert "`db: b took over from a (expired)`. Details: `coordctl history db`" in text
    assert "web" not in text
    await cluster.after(5)
    for leader in NAMES:
        cluster.elect(leader)
        assert await cluster.after(20) == []
    assert not any(report.notifier.HasField("notified") for report in cluster.nodes["n1"].reports)


@simulated
async def test_without_a_url_nothing_is_done_and_a_new_url_gets_no_history(cluster):
    for _ in range(2):
        cluster.start(url=False)
        statuses = cluster.statuses
        cluster.fail_over("old")
        assert (await cluster.after(100), cluster.statuses, cluster.status()) == ([], statuses, [])
        for notifier in cluster.notifiers.values():
            notifier.configure(cluster.config)
        assert await cluster.after(20) == []
        cluster.fail_over("new")
        assert len(await cluster.after(3)) == 1
        cluster.kill()


@pytest.mark.parametrize("has_led", [True, False])
@simulated
async def test_a_failover_at_the_leaders_death_is_posted(cluster, has_led):
    cluster.start(*NAMES[not has_led :])
    await cluster.after(10)
    cluster.fail_over("db")
    if has_led:
        cluster.kill("n1")
    cluster.elect("n2")
    [text] = await cluster.after(30)
    assert "db: b took over" in text


@simulated
async def test_a_restart_of_all_nodes_repeats_and_loses_nothing(cluster):
    cluster.start()
    cluster.warnings = [lost()]
    cluster.fail_over("posted")
    assert len(await cluster.after(100)) == 2
    cluster.fail_over("unposted")
    cluster.kill()
    cluster.warnings = []
    await asyncio.sleep(1000)
    cluster.start()
    cluster.elect("n3")
    failover, end = await cluster.after(100)
    assert ("unposted:" in failover, "`posted:" in failover) == (True, False)
    assert "Resolved: `db: b is lost`" in end


@simulated
async def test_a_leader_that_has_missed_messages_waits_for_the_others_record(cluster):
    cluster.start()
    await cluster.after(10)
    cluster.kill("n2")
    cluster.fail_over("db")
    assert len(await cluster.after(20)) == 1
    cluster.start("n2")
    await cluster.after(1)
    cluster.elect("n2")
    assert await cluster.after(30) == []


@simulated
async def test_a_warning_is_posted_when_it_lasts_and_when_it_has_ended(cluster):
    cluster.start()
    for _ in range(10):  # As in a rolling restart.
        cluster.warnings = [lost()]
        assert await cluster.after(40) == []
        cluster.warnings = []
        assert await cluster.after(15) == []
    texts = []
    for second in range(75):
        cluster.warnings = [lost(text=f"is lost for {second} s")]
        texts += await cluster.after(1)
    [text] = texts
    assert "start it`. Remedy: `coordctl help member_lost`" in text
    cluster.warnings = []
    assert await cluster.after(20) == []
    cluster.warnings, cluster.is_stale = [lost()], True
    assert await cluster.after(100) == []
    cluster.is_stale = False
    cluster.kill("n1")
    cluster.elect("n2")
    assert await cluster.after(200) == []
    cluster.warnings = []
    [text] = await cluster.after(200)
    assert "Resolved: `db: b is lost" in text


@simulated
async def test_frequent_elections_do_not_hide_a_warning(cluster):
    cluster.start()
    cluster.warnings, texts = [lost()], []
    for leader in NAMES * 3:
        cluster.elect(leader)
        texts += await cluster.after(20)
    assert len(texts) == 1


@simulated
async def test_a_storm_becomes_a_summary(cluster):
    cluster.start()
    await cluster.after(5)
    for number in range(1000):
        cluster.fail_over(f"g{number}")
    cluster.warnings = [lost(group=f"g{number}") for number in range(150)]
    failovers, warnings = await cluster.after(100)
    assert "1000 failovers in `g0, g1, " in failovers
    assert "Warning: `member_lost` at least 101 times" in warnings
    cluster.warnings = []
    [end] = await cluster.after(100)
    assert "Resolved: `member_lost`" in end


@simulated
async def test_a_group_that_keeps_failing_over_gets_a_message_a_minute(cluster):
    cluster.start()
    texts = []
    for _ in range(180):
        cluster.fail_over("db")
        texts += await cluster.after(5)
    texts += await cluster.after(60)
    assert 20 <= len(texts) <= 25
    counts = [text.count("Failover at") or int(text.split("\n")[1].split()[0]) for text in texts]
    assert sum(counts) == 180


@simulated
async def test_a_receiver_that_was_down_gets_what_it_missed(cluster):
    cluster.start()
    cluster.is_down, cluster.warnings = True, [lost()]
    cluster.fail_over("db")
    await cluster.after(100)
    assert "node n1 cannot post notifications: status 503" in cluster.status()[0]
    assert len(cluster.attempts) == 5
    cluster.is_down, cluster.warnings = False, []
    missed, end = await cluster.after(120)
    assert ("took over" in missed, "Warning" in missed, "Resolved" in end) == (True, True, True)
    assert cluster.status() == []


@simulated
async def test_retries_end_and_a_new_url_gets_the_message(cluster, monkeypatch):
    monkeypatch.setattr(pacing, "ATTEMPTS_MAX", 3)
    cluster.start()
    cluster.is_down = True
    for attempts in (3, 4):
        cluster.fail_over("db")
        await cluster.after(400)
        assert len(cluster.attempts) == attempts
    cluster.is_down = False
    cluster.url_file.write_text("http://127.0.0.1/second")
    [text] = await cluster.after(15)
    assert (text.count("took over"), cluster.attempts[-1]) == (2, "http://127.0.0.1/second")


@simulated
async def test_a_node_without_a_majority_says_only_that_once(cluster):
    cluster.start("n1")
    cluster.warnings = [lost()]
    await cluster.after(20)
    cluster.elect(None)
    cluster.fail_over("db")
    assert await cluster.after(29) == []
    [text] = await cluster.after(5)
    assert text.endswith("n1 has had no majority for 30 s`. Remedy: `coordctl help no_majority`")
    assert await cluster.after(300) == []
    cluster.warnings = []
    cluster.elect("n1")
    end, failover = await cluster.after(100)
    assert ("Resolved" in end, "took over" in failover) == (True, True)


@simulated
async def test_a_new_cluster_that_waits_for_its_nodes_is_silent(cluster):
    cluster.elect(None)
    cluster.nodes["n1"].waiting_for = ("n2",)
    cluster.start("n1")
    assert await cluster.after(100) == []


@simulated
async def test_status_names_each_node_that_could_not_post(cluster):
    cluster.url_file.unlink()
    cluster.start("n1")
    cluster.start("n2", url=False)
    await cluster.after(2)
    missing, unset = cluster.status()
    assert ("n1 cannot post" in missing, "No such file" in missing) == (True, True)
    assert ("n2 cannot post" in unset, "has no `url_file`" in unset) == (True, True)
    request = admin_pb2.TestNotificationRequest(request_id="1")
    for name, cause in (("n1", "No such file"), ("n2", "has no `url_file`")):
        with pytest.raises(Conflict, match=cause):
            await cluster.notifiers[name].TestNotification(request, AdminCall())
    cluster.url_file.write_text("http://127.0.0.1/first")
    for _ in range(2):
        await cluster.notifiers["n1"].TestNotification(request, AdminCall())
    assert len(await cluster.after(2)) == len(cluster.status()) == 1


@simulated
async def test_a_primary_that_gets_its_role_back_does_not_take_over_from_itself(cluster):
    cluster.start()
    cluster.fail_over("db", new="")
    cluster.fail_over("db", old="", new="a")
    [text] = await cluster.after(3)
    assert "`db: a lost its role and got it back (expired)`" in text


@pytest.mark.parametrize(("rollback", "code"), [("", "unknown"), ("all is wrong", "rolled_back")])
@simulated
async def test_a_violation_is_posted_like_a_warning(cluster, rollback, code):
    cluster.start()
    cluster.violations, cluster.rollback = ["all is wrong"], rollback
    [text] = await cluster.after(100)
    assert text.endswith(f"all is wrong`. Remedy: `coordctl help {code}`")
    cluster.violations = []
    [text] = await cluster.after(100)
    assert "Resolved" in text
