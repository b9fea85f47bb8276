"""What a guardian becomes when its agent was lost: `python -m coord.agent.last_word`.

By then nothing is left of the program, and the coordinator should know, whether or not another
agent is started. Tells it, then ends itself. It reads no file: that may have changed meanwhile.
"""

import os

os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

import asyncio
import json
import logging
from dataclasses import asdict
from typing import Any

from coord.agent.config.load import Plan
from coord.agent.process.guardian import EPITAPH
from coord.agent.witness.registry import Ward
from coord.agent.witness.reporter import Reporter
from coord.client.channel import Tls
from coord.logqueue import stderr


def epitaph_of(ward: Ward, plan: Plan) -> dict[str, Any]:
    """All that must be known to tell of it, for JSON."""
    tls = plan.tls and {name: path and str(path) for name, path in asdict(plan.tls).items()}
    known = {"group": ward.group, "member": ward.member, "secret": ward.secret}
    return {"ward": known, "endpoints": plan.endpoints, "tls": tls, "token": plan.token}


async def tell(epitaph: dict[str, Any]) -> None:
    tls = epitaph["tls"] and Tls(**epitaph["tls"])
    reporter = Reporter(epitaph["endpoints"], tls=tls, token=epitaph["token"])
    reporter.tell(Ward(**epitaph["ward"]))
    await reporter.told()
    await reporter.close()


if __name__ == "__main__":
    logging.basicConfig(
        level="INFO", format="%(asctime)s %(levelname)s %(message)s", handlers=[stderr]
    )
    stderr.capture()
    asyncio.run(tell(json.loads(os.environ[EPITAPH])))
