"""The traces from which a restore learns the epoch of an earlier one."""

import json
import logging
import os
import subprocess
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import coord.testing
from coord.api.v1 import types_pb2
from coord.core.state import State
from coord.deployment.restore.epochs import HOST_TRACES, directory_traces, highest_epoch
from coord.deployment.restore.members import describe_members
from tools.polling import wait_for

EPOCH = 5_000_000
ID = f"shop-r{EPOCH}"


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("cluster.toml", f'[cluster]\nid = "{ID}"'),
        ("cluster.toml", f'[cluster]\nid = "{ID}-2"'),
        ("services/web/hosts/n1/agent.toml", f'cluster = "{ID}/12ab"'),
        (f"restores/{ID}/chosen.backup", ""),
        ("deployments.txt", "2034-07-05T05:20:59Z 0123456789ab anna@desk\n"),
    ],
)
def test_the_directory_shows_an_earlier_epoch(tmp_path, file, text):
    assert highest_epoch(directory_traces(tmp_path)) == 0
    write(tmp_path / file, text)
    assert highest_epoch(directory_traces(tmp_path)) == EPOCH


def test_git_shows_an_id_that_the_checkout_lacks(tmp_path):
    write(tmp_path / "cluster.toml", f'id = "{ID}"')
    commit = "git -c user.name=a -c user.email=a@example.com commit -qm restored"
    subprocess.run(f"git init -q && git add . && {commit}", shell=True, cwd=tmp_path, check=True)
    write(tmp_path / "cluster.toml", 'id = "shop"')
    assert highest_epoch(directory_traces(tmp_path)) == EPOCH


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("n1/replaced-1/identity", json.dumps({"cluster_id": ID})),
        ("session.json", json.dumps({"cluster": {"id": "shop", "epoch": EPOCH}})),
        ("router.json", json.dumps({"nodes": {"cluster": {"epoch": EPOCH}}})),
    ],
)
def test_a_host_shows_an_earlier_epoch(tmp_path, file, text):
    write(tmp_path / file, text)
    assert epoch_of_host(tmp_path) == EPOCH


async def test_what_a_member_logs_at_its_promotion_shows_the_term(tmp_path, caplog):
    term = (EPOCH << 40) + 7
    with caplog.at_level(logging.INFO, "coord"):
        async with coord.testing.Member("web", "n1") as member:
            await member.promote(term=term)
        wait_for(lambda: "demoted" in caplog.text)  # The SDK logs in the background.
    write(tmp_path / "journal", caplog.text)
    assert epoch_of_host(tmp_path) == EPOCH

    site = Mock()
    site.load().units.return_value = {Mock(): SimpleNamespace(member="n1", name="agent")}
    site.connect().try_call = lambda _, *command: (0, run_on_host(tmp_path, *command))
    group = types_pb2.Group(name="web", members=[{"id": "n1"}])
    assert [one.last_term for one in describe_members(site, group, State(), ())] == [term]


def epoch_of_host(tmp_path):
    return highest_epoch([run_on_host(tmp_path, "sh", "-c", HOST_TRACES, "sh", tmp_path)])


def run_on_host(tmp_path, *command):
    write(tmp_path / "journalctl", f"#!/bin/sh\ncat {tmp_path}/journal")
    (tmp_path / "journalctl").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.defpath}", "UNITS": "coord-agent@web.service"}
    return subprocess.check_output(command, env=environment, text=True)


def test_a_number_that_fits_into_no_term_is_no_epoch():
    assert highest_epoch(['id = "shop-r9999999"', "2099-01-01T00:00:00Z 01 anna"]) == 0
