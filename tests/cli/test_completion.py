"""Shell completion of commands and of names from the cluster."""

import pytest
from click.testing import CliRunner


def complete(node, args, endpoint=None):
    from coord.cli.main import cli

    env = {
        "_COORDCTL_COMPLETE": "bash_complete",
        "COMP_WORDS": f"coordctl {args}",
        "COMP_CWORD": str(len(args.split(" "))),
        "COORD_ENDPOINTS": endpoint or node.endpoint,
    }
    result = CliRunner().invoke(cli, [], env=env, prog_name="coordctl")
    return [line.removeprefix("plain,") for line in result.stdout.splitlines() if line]


def test_commands_groups_members_and_nodes_are_completed(node) -> None:
    assert complete(node, "swi") == ["switchover"]
    assert complete(node, "switchover pay") == ["payments"]
    assert complete(node, "switchover payments --to ") == ["gateway-2", "gateway-1", "gateway-3"]
    assert complete(node, "node transfer-leader n") == ["n1", "n2", "n3"]


def test_unreachable_cluster_yields_no_completions(node) -> None:
    assert complete(node, "switchover pay", endpoint="127.0.0.1:1") == []


@pytest.mark.slow
@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_each_shell_gets_its_script(coordctl, shell) -> None:
    assert "_COORDCTL_COMPLETE" in coordctl("completion", shell).stdout
