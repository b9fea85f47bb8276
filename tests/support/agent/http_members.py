"""Agents whose HTTP server dies at once on SIGTERM, so that any request in flight fails."""

import sys

from coord.daemon.local import Place, spawn

SERVER = """
import http.server, sys, time

class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        time.sleep(0.1)
        name = sys.argv[1].encode()
        self.wfile.write(b"HTTP/1.1 200 OK\\r\\ncontent-length: %d\\r\\n\\r\\n" % len(name) + name)

http.server.ThreadingHTTPServer.request_queue_size = 1024
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
"""


async def start_http_agent(agents, name, port, place=None):
    """Adds a member to an AgentGroup. Its server answers with its name, in either role."""
    home, address = agents.folder / name, f'address = "127.0.0.1:{port}"'
    home.mkdir(exist_ok=True)
    (home / "agent.toml").write_text(
        f'[member]\ngroup = "{agents.group}"\nid = "{name}"\n{address}\n'
        f'[agent]\nstate = "state"\n[process]\nrun = "always"\n[[check]]\nkind = "tcp"\n{address}\n'
    )
    process = await spawn(
        *((place or Place()).enter),
        *(sys.executable, "-m", "coord.agent.main", "--config", str(home / "agent.toml")),
        *("--", sys.executable, "-ISc", SERVER, name, str(port)),
        log=home / "log",
        endpoints=agents.endpoints,
    )
    return agents.watch(name, home, process)
