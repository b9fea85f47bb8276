"""How the parent delivers a guardian's exit report."""

import signal

from coord.agent import parent


def test_a_report_that_a_dying_agent_never_read_is_sent_again(monkeypatch):
    monkeypatch.setattr(parent, "fork", lambda: 4711)
    process = parent.Parent(["python"])
    local, remote = process._channel()
    agent = process._agent = parent.AgentProcess(4710, local, 0)
    process._exit_reports.append({"ward": {"group": "g", "member": "a", "secret": "00"}})
    process._run_pending()
    assert not process._reporters

    remote.close()
    monkeypatch.setattr(process, "_replace_agent", lambda: None)
    process._handle_agent_exit(agent, -signal.SIGKILL)
    process._run_pending()
    assert process._reporters == {4711}
