"""`coordctl`: the tree of commands."""

import click

from coord.cli.agenda import agenda
from coord.cli.audit import audit
from coord.cli.certs import certs
from coord.cli.completion import completion
from coord.cli.config import config
from coord.cli.drill import drill
from coord.cli.explain import explain
from coord.cli.fence import fence
from coord.cli.group import group
from coord.cli.handover import failover, switchover
from coord.cli.history import history
from coord.cli.member import member
from coord.cli.node import node
from coord.cli.options import Root
from coord.cli.pause import pause, resume
from coord.cli.pipes import outlast_readers
from coord.cli.place import drain, undrain
from coord.cli.restore import backup
from coord.cli.role import role
from coord.cli.status import status
from coord.cli.token import token
from coord.cli.verify import verify
from coord.cli.watch import watch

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
