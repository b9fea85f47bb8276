"""Global options: position, precedence, usage errors and help."""

import json
import re
from pathlib import Path

import pytest

CLUSTER = """
[cluster]
name = "shop"
[[node]]
name = "n1"
peer = "127.0.0.1:7001"
api = "{api}"
http = "127.0.0.1:7201"
[storage]
dir = "data"
[security]
insecure = true
"""
UNREACHABLE = "127.0.0.1:1"


@pytest.mark.parametrize(
    "args",
    ["-o json group show payments", "group -o json show payments", "group show -o json payments"],
)
def test_global_options_work_before_and_after_the_verb(coordctl, args) -> None:
    assert json.loads(coordctl(*args.split()).stdout)["group"]["name"] == "payments"


def test_command_line_overrides_the_environment(coordctl, node) -> None:
    env = {"COORD_ENDPOINTS": UNREACHABLE, "COORD_OUTPUT": "json"}
    result = coordctl("-e", node.endpoint, "status", "-o", "table", env=env)
    assert result.exit_code == 0
    assert result.stdout.startswith(" ! node n3")


def test_the_environment_sets_the_format(coordctl) -> None:
    assert json.loads(coordctl("status", env={"COORD_OUTPUT": "json"}).stdout)["quorum"]


def test_a_cluster_toml_in_the_folder_names_the_nodes(coordctl, node) -> None:
    Path("cluster.toml").write_text(CLUSTER.format(api=node.endpoint))
    assert coordctl("status", env={"COORD_ENDPOINTS": ""}).exit_code == 0


def test_config_option_overrides_endpoints_in_the_environment(coordctl, node) -> None:
    Path("other.toml").write_text(CLUSTER.format(api=node.endpoint))
    env = {"COORD_ENDPOINTS": UNREACHABLE}
    assert coordctl("status", "--config", "other.toml", env=env).exit_code == 0


def test_invalid_config_is_a_usage_error_with_all_findings(coordctl) -> None:
    wrong = CLUSTER.format(api="nowhere").replace("insecure", "insecur")
    Path("cluster.toml").write_text(wrong)
    result = coordctl("status", env={"COORD_ENDPOINTS": ""})
    assert result.exit_code == 2
    assert "line 7" in result.stderr
    assert "did you mean 'insecure'?" in result.stderr
    assert "next:" in result.stderr


@pytest.mark.parametrize(
    "args",
    [
        "statsu",
        "switchover",
        "-e nowhere status",
        "--timeout soon status",
        "-o yaml status",
        "drain",
        "drain --zone a --region b",
        "group set payments",
        "group set payments --lease 3",
        "failover payments",
    ],
)
def test_usage_error_exits_with_2_and_sends_no_request(coordctl, node, args) -> None:
    result = coordctl(*args.split())
    assert result.exit_code == 2
    assert "Error: " in result.stderr
    assert node.requests == []


def test_every_command_has_help_with_an_example(coordctl) -> None:
    from coord.cli.main import cli

    def commands(command, path):
        if not hasattr(command, "commands"):
            yield path
        for name, inner in getattr(command, "commands", {}).items():
            yield from commands(inner, [*path, name])

    paths = [*commands(cli, [])]
    assert len(paths) > 25
    for path in paths:
        output = coordctl(*path, "--help").stdout
        assert (
            f"coordctl {' '.join(path)}"
            in re.split("(?m)^(Options|Global options):", output)[0].split("\n", 1)[1]
        ), path
        assert "--endpoints" in output


def test_every_mutating_rpc_has_a_dry_run_field() -> None:
    from coord.api.v1 import admin_pb2

    read_only = ("Get", "List", "Explain", "Backup")
    for method in admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods:
        if not method.name.startswith(read_only):
            assert "dry_run" in method.input_type.fields_by_name, method.name


def test_every_command_that_changes_something_offers_a_dry_run(coordctl) -> None:
    mutating = ("switchover", "failover", "pause", "resume", "drain", "undrain", "drill run")
    mutating += ("group create", "group set", "group delete", "member drain", "member undrain")
    mutating += ("member remove", "drill schedule", "agenda cancel", "node transfer-leader")
    for args in mutating:
        assert "--dry-run" in coordctl(*args.split(), "--help").stdout, args
