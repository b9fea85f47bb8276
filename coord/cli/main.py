"""`coordctl`: the tree of commands."""

import click

from coord.cli.commands.agenda import agenda
from coord.cli.commands.audit import audit
from coord.cli.commands.certs import certs
from coord.cli.commands.completion import completion
from coord.cli.commands.config import config
from coord.cli.commands.drain import drain, undrain
from coord.cli.commands.drill import drill
from coord.cli.commands.explain import explain
from coord.cli.commands.fence import fence
from coord.cli.commands.group import group
from coord.cli.commands.history import history
from coord.cli.commands.member import member
from coord.cli.commands.node import node
from coord.cli.commands.pause import pause, resume
from coord.cli.commands.restore import backup
from coord.cli.commands.role import role
from coord.cli.commands.status import status
from coord.cli.commands.switchover import failover, switchover
from coord.cli.commands.token import token
from coord.cli.commands.verify import verify
from coord.cli.commands.watch import watch
from coord.cli.options import Root
from coord.cli.output.pipes import outlast_readers

SECTIONS = {
    "Look": (status, watch, history, explain, role, verify, audit),
    "Act": (switchover, failover, pause, resume, drain, undrain),
    "Manage": (group, member, node, drill, agenda, fence, backup, config, certs, token, completion),
}


@click.command(cls=Root, sections=SECTIONS)
@click.version_option(package_name="coord")
def cli() -> None:
    """Look at and steer a coord cluster.

    \b
    First steps:
      coordctl status                 # what is wrong, who is primary
      coordctl explain payments       # why, and who would be next
      coordctl switchover payments    # hand over, without a gap

    \b
    Exit codes:
      0  done                         3  rejected by the state: nothing happened
      1  failed                       4  no node or no majority: nothing happened
      2  wrong usage or file          5  unknown: repeat with the same --request-id
    """


def main() -> None:
    outlast_readers()
    cli(prog_name="coordctl")
