"""A service on hosts a, b, ..., with the files that `coordctl service add` or the manual gives."""

import os
import re
import shlex
import shutil
import signal
from contextlib import asynccontextmanager
from pathlib import Path

from redis import RedisError
from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from coord.daemon.local import LocalCluster
from coord.deployment.editing.service_texts import NewService, agent_file
from tests.support.agent.group import AgentGroup
from tests.support.cluster.coordctl import invoke_coordctl
from tools.polling import eventually

ROOT = Path(__file__).parents[3]
GROUP = "payments"


class Service:
    def __init__(self, cluster, hosts):
        self.cluster, self.folder = cluster, cluster.folder
        self.port, *ports = cluster.spare_ports
        """For a router or a broker."""
        self.ports = dict(zip(hosts, ports, strict=False))
        self.group = AgentGroup(self.folder, cluster.endpoints, GROUP)
        self.agents = {}
        for host in hosts:
            (self.folder / host).mkdir()

    def address(self, host):
        return f"127.0.0.1:{self.ports[host]}"

    async def start(self, host, tables):
        member = f'[member]\ngroup = "{GROUP}"\nid = "{host}"\naddress = "{self.address(host)}"\n'
        self.agents[host] = await self.group.start(
            host, f'{member}[agent]\nstate = "state"\n{tables}'
        )
        return self.agents[host]

    async def stop(self, host):
        self.agents[host].process.terminate()
        await eventually(lambda: self.agents[host].process.returncode == 0)

    async def crash(self, host):
        """Kills the program's first process, and waits until the agent has noticed."""
        agent = self.agents[host]
        pid = (await agent.until(program="ready"))["pid"]
        os.kill(pid, signal.SIGKILL)

        async def noticed():
            return (await agent.status()).get("pid", pid) != pid

        await eventually(noticed)

    async def primary(self):
        async def serving():
            agents = self.agents.items()
            return [host for host, agent in agents if (await agent.status()).get("serving")]

        return (await eventually(serving))[-1]

    async def coordctl(self, command):
        result = await invoke_coordctl(self.cluster, command)
        assert result.exit_code == 0, result.output

    async def switch_to(self, host):
        await self.agents[host].until(role="standby")
        command = f"switchover {GROUP} --to {host}"
        # The nodes learn of a recovery a moment after the agent.
        await eventually(lambda: self._accepts(f"{command} --dry-run"), interval_s=0.2)
        await self.coordctl(command)
        await self.agents[host].until(serving=True)

    async def _accepts(self, command):
        return (await invoke_coordctl(self.cluster, command)).exit_code == 0


@asynccontextmanager
async def open_service(folder, hosts="ab", settings=""):
    group = f'[[group]]\nname = "{GROUP}"\nlease = "20s"\n{settings}'
    async with LocalCluster(folder, nodes=1, settings=group) as cluster:
        service = Service(cluster, hosts)
        try:
            yield service
        except Exception as error:
            for host, agent in service.agents.items():
                error.add_note(f"---- {host} ----\n{agent.log()[-3000:]}")
            raise
        finally:
            await service.group.close()


def generated_tables(command, **options):
    """What `service add` writes about the program."""
    new = NewService(name=GROUP, command=tuple(shlex.split(command)), **options)
    text = agent_file(new, "host", {"host": "127.0.0.1"}, [], "shop")
    return text[text.index("[process]") :]


def redis_tables(service, host):
    """Installs the manual's recipe with other paths and addresses."""
    home = service.folder / host
    (home / "data").mkdir(exist_ok=True)
    page = (ROOT / "docs/how-to/redis.md").read_text()
    changes = {
        "/etc/coord-cache": str(home),
        "/var/lib/coord-cache": str(home / "data"),
        "10.0.0.1 --port 6379": f"127.0.0.1 --port {service.ports[host]}",
        "10.0.0.1:6379": service.address(host),
        "10.0.0.2:6379": " ".join(service.address(one) for one in service.ports if one != host),
    }
    for old, new in changes.items():
        assert old in page
        page = page.replace(old, new)
    blocks = dict(re.findall(r"```(\w+)\n(.*?)```", page, re.DOTALL))
    (home / "redis.conf").write_text(blocks["text"])
    shutil.copy(ROOT / "deploy/redis/redis-role", home)
    return blocks["toml"]


def redis_client(port):
    """It never repeats a command."""
    retry = Retry(NoBackoff(), 0)
    return Redis(host="127.0.0.1", port=port, password="CHANGE-ME", retry=retry, socket_timeout=60)


async def ask_redis(port, *command):
    async with redis_client(port) as client:
        return await client.execute_command(*command)


async def until_replicated(service, *hosts):
    """Waits until these hosts, or all, have everything that the primary has now."""

    async def position(host):
        info = await ask_redis(service.ports[host], "INFO")
        return info["master_replid"], info["master_repl_offset"], info["repl_backlog_active"]

    async def equal():
        all_hosts = {await service.primary(), *(hosts or service.ports)}
        return len({await position(host) for host in all_hosts}) == 1

    await eventually(equal, ignoring=(RedisError,), interval_s=0.1)
