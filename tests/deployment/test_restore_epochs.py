"""The traces from which a restore learns the epoch of an earlier one."""

import json
import os
import subprocess

import pytest

from coord.deployment.restore.epochs import HOST_TRACES, directory_traces, highest_epoch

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
        ("journal", f"web/n1: promoted: slot 0 term {(EPOCH << 40) + 7}\n"),
    ],
)
def test_a_host_shows_an_earlier_epoch(tmp_path, file, text):
    write(tmp_path / file, text)
    write(tmp_path / "journalctl", f"#!/bin/sh\ncat {tmp_path}/journal")
    (tmp_path / "journalctl").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.defpath}", "UNITS": "coord-agent@web.service"}
    command = ["sh", "-c", HOST_TRACES, "sh", tmp_path]
    assert highest_epoch([subprocess.check_output(command, env=environment, text=True)]) == EPOCH


def test_a_number_that_fits_into_no_term_is_no_epoch():
    assert highest_epoch(['id = "shop-r9999999"', "2099-01-01T00:00:00Z 01 anna"]) == 0
