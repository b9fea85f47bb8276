"""An HTTP service, callers that never retry, and router processes."""

import asyncio
import itertools
import socket
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import coord
from coord.daemon.local import spawn
from coord.net.addresses import join_address
from coord.router.proxy import Server
from tools.polling import eventually


class Service:
    """Answers with its name, or with 500 while it is not `serving`. A path that starts with /slow
    waits for `finish`."""

    def __init__(self, name, host="127.0.0.1"):
        self.name = name
        self.serving = True
        self.executed = []
        self.connections = 0
        self.finish = asyncio.Event()
        self._socket = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
        self._socket.bind((host, 0))
        self.port = self._socket.getsockname()[1]
        self.address = join_address(host, self.port)
        self.server = Server(self.address)
        self._server = None
        self._lost = False
        self._handlers = set()

    async def listen(self):
        """Until then it refuses connections."""
        self._server = await asyncio.start_server(self._answer, sock=self._socket, backlog=1024)
        return self

    def lose_host(self):
        """Attempts to connect get no answer from now on, and nor do requests."""
        self._lost = True
        # Linux ignores them while the accept queue is full, and one connection fills this one.
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.listen(0)
        socket.create_connection(self._socket.getsockname()[:2], timeout=10).close()

    async def close(self):
        (self._server or self._socket).close()
        for handler in self._handlers:
            handler.cancel()
        await asyncio.gather(*self._handlers, return_exceptions=True)

    async def _answer(self, reader, writer):
        self.connections += 1
        self._handlers.add(asyncio.current_task())
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            while True:
                path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
                self.executed.append(path)
                await (self.finish.wait() if path.startswith("/slow") else asyncio.sleep(0.005))
                if self._lost:
                    await asyncio.Future()
                status = 200 if self.serving else 500
                head = f"HTTP/1.1 {status} X\r\ncontent-length: {len(self.name)}\r\n\r\n"
                writer.write((head + self.name).encode())
        writer.close()
        self._handlers.discard(asyncio.current_task())


async def join(stack, cluster, name, **options):
    """A member whose service answers with 500 unless it is primary."""
    service = await Service(name).listen()
    service.serving = False
    stack.push_async_callback(service.close)

    async def promote(grant):
        service.serving = True

    async def demote(grant):
        service.serving = False

    member = coord.Member(
        "payments",
        name,
        endpoints=cluster.endpoints,
        address=f"localhost:{service.port}",
        on_promote=promote,
        on_demote=demote,
        **options,
    )
    await stack.enter_async_context(member)
    return service


class Caller:
    """One connection."""

    def __init__(self, port):
        self._port = port
        self._streams = None
        self.headers = {}

    async def post(self, path="/"):
        """The answering service's name, another status than 200, or "closed" or "refused"."""
        try:
            self._streams = self._streams or await asyncio.open_connection("127.0.0.1", self._port)
            reader, writer = self._streams
            writer.write(f"POST {path} HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\n\r\n".encode())
            first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
            self.headers = dict(line.lower().split(": ", 1) for line in lines)
            body = await reader.readexactly(int(self.headers["content-length"]))
        except ConnectionRefusedError:
            return "refused"
        except (OSError, asyncio.IncompleteReadError):
            return "closed"
        if self.headers.get("connection") == "close":
            self.close()
            self._streams = None
        status = int(first.split()[1])
        return body.decode() if status == 200 else status

    def close(self):
        if self._streams:
            self._streams[1].close()


async def post(port, path="/"):
    caller = Caller(port)
    try:
        async with asyncio.timeout(40):
            return await caller.post(path)
    finally:
        caller.close()


async def until_answers(port, name):
    async def answers():
        return await post(port) == name

    await eventually(answers)


@asynccontextmanager
async def calling(*ports):
    """Sends requests to each port, on new connections and on one that is kept alive. Yields the
    outcomes by path, which are complete when the block has ended."""
    outcomes, numbers, stop = {}, itertools.count(), asyncio.Event()

    async def call(send):
        path = f"/{next(numbers)}"
        outcomes[path] = await send(path)

    async def on_new_connections(port):
        while not stop.is_set():
            group.create_task(call(lambda path: post(port, path)))
            await asyncio.sleep(0.01)

    async def on_one_connection(port):
        caller = Caller(port)
        while not stop.is_set():
            await call(caller.post)
            await asyncio.sleep(0.001)
        caller.close()

    async with asyncio.TaskGroup() as group:
        for port in ports:
            group.create_task(on_new_connections(port))
            group.create_task(on_one_connection(port))
        yield outcomes
        stop.set()


async def until_more(outcomes, name):
    """Waits until that service has answered a few more requests."""
    before = list(outcomes.values()).count(name)
    await eventually(lambda: list(outcomes.values()).count(name) >= before + 5)


def children_of(pid):
    found = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # The thread has ended.
            found += map(int, (task / "children").read_text().split())
    return found


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except (FileNotFoundError, ProcessLookupError):
        return True


class RouterProcess:
    """`coordctl router` for a LocalCluster."""

    def __init__(self, cluster, port, *options, group="payments", variables=None, endpoints=()):
        self.port = port
        self.process = None
        self.prelude = ""
        """Python code that the process runs first."""
        self._log = cluster.folder / f"router-{port}.log"
        self._endpoints, self._variables = endpoints or cluster.endpoints, variables
        state = cluster.folder / f"router-{port}"
        self._arguments = (group, "--listen", f"127.0.0.1:{port}", "--state", str(state), *options)

    async def start(self):
        self._log.write_text("")
        self.process = await spawn(
            *(sys.executable, "-c", f"{self.prelude}\nfrom coord.cli.main import main; main()"),
            "router",
            *self._arguments,
            log=self._log,
            endpoints=self._endpoints,
            variables=self._variables,
        )

    @property
    def is_registered(self):
        log = self._log.read_text()
        return log.rfind("registered as") > log.rfind("not registered")

    def reaches_nodes(self):
        log = self._log.read_text()
        return log.rfind("registered as") > log.rfind("not registered")

    def log(self):
        return self._log.read_text()

    async def until_logged(self, text):
        await eventually(lambda: text in self._log.read_text())

    async def __aenter__(self):
        await self.start()
        return self

    async def __aexit__(self, kind, error, traceback):
        if error is not None:
            error.add_note(self._log.read_text())
        with suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()


async def until_held(proxy, count):
    async def held():
        return int((await proxy._admin.statistics())["BACKEND"]["qcur"]) == count

    await eventually(held)


async def drain(proxy, service):
    await proxy.send_to()
    await proxy.drain(service.address)


async def disconnect(proxy, service):
    await proxy.send_to()
    await proxy.disconnect(service.address)
