"""docs/reference/http-api.md: the routes of the node and of the agent.

Paths, methods, query parameters and the statuses of errors come from the code. http_api.toml adds
the meanings.
"""

import ast
import asyncio
import inspect
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

from coord.agent.http.routes import passes
from coord.agent.http.server import METHODS
from coord.web import assets
from coord.web.app import start_http
from coord.web.auth import is_data
from coord.web.errors import STATUS
from coord.web.probes import is_probe
from coord.web.sessions import ACTIONS, OperatorSessions
from tools.reference.pages import (
    code_list,
    find_in_source,
    read_descriptions,
    require_described,
    table,
)

DESCRIPTIONS = Path(__file__).with_suffix(".toml")
QUERY_PARAMETER = r"""query(?:\.get\(|\[)\s*"(\w+)\""""


def render() -> Iterator[str]:
    descriptions = read_descriptions(DESCRIPTIONS)
    yield from _render_node(descriptions["node"])
    yield from _render_agent(descriptions["agent"])


def _render_node(node: Mapping[str, Any]) -> Iterator[str]:
    methods = asyncio.run(node_routes())
    described = [route for section in node["section"] for route in section["routes"]]
    require_described("route", methods, described, DESCRIPTIONS)
    yield f"## Node\n\n{node['text'].strip()}\n"
    for section in node["section"]:
        text = section["text"].strip().replace("{actions}", code_list(ACTIONS))
        yield f"### {section['title']}\n\n{text}\n"
        yield from table(
            ("route", "authorization", "response", "statuses"),
            (
                _node_row(route.split()[1], methods[route], entry)
                for route, entry in section["routes"].items()
            ),
        )
    yield "### Parameters of the node\n"
    yield from _render_parameters(node["parameters"], "coord/web")
    statuses = {str(status) for status in STATUS.values()} | {"405", "413", "500"}
    require_described("status", statuses, node["statuses"], DESCRIPTIONS)
    yield f"### Errors\n\n{node['errors'].strip()}\n"
    yield from table(("status", "meaning"), node["statuses"].items())


def _node_row(path: str, methods: list[str], entry: Mapping[str, Any]) -> tuple[str, ...]:
    access = "none" if is_probe(path) else "read" if is_data(path) else "page"
    needs = [access, *entry.get("needs", ())]
    statuses = ", ".join(map(str, entry["statuses"]))
    route = f"{', '.join(methods)} `{path}`"
    return route, ", ".join(needs), entry["response"], statuses


async def node_routes() -> dict[str, list[str]]:
    """The methods of each route, by "METHOD PATH". HEAD and OPTIONS count as forms of GET."""
    unused = MagicMock()
    sessions = OperatorSessions(unused, unused, unused, unused, host="")
    server = await start_http(unused, address="127.0.0.1:0", call=unused, sessions=sessions)
    files = {route.path for route in assets.routes()} - {"/"}
    methods: dict[str, list[str]] = defaultdict(list)
    for route in server.routes:
        assert route.resource is not None
        path = "/{file}" if route.resource.canonical in files else route.resource.canonical
        key = f"{'GET' if route.method in ('HEAD', 'OPTIONS') else route.method} {path}"
        methods[key] = sorted({*methods[key], route.method})
    await server.close()
    return methods


def _render_agent(agent: Mapping[str, Any]) -> Iterator[str]:
    paths = agent_paths()
    require_described("agent's path", paths, agent["paths"], DESCRIPTIONS)
    yield f"## Agent\n\n{agent['text'].strip().replace('{methods}', code_list(METHODS))}\n"
    yield from table(
        ("path", "condition for 200"),
        ((code_list(path.split()), meaning) for path, meaning in agent["paths"].items()),
    )
    yield "### Parameters of the agent\n"
    yield from _render_parameters(agent["parameters"], "coord/agent/http")
    yield f"### Responses\n\n{agent['responses'].strip()}\n"


def agent_paths() -> list[str]:
    """The paths of each `case` in the agent's `passes`, separated by spaces."""
    return [
        " ".join(
            f"/{node.value!s}" for node in ast.walk(case.pattern) if isinstance(node, ast.Constant)
        )
        for case in ast.walk(ast.parse(inspect.getsource(passes)))
        if isinstance(case, ast.match_case)
    ]


def _render_parameters(parameters: Mapping[str, str], directory: str) -> Iterator[str]:
    in_code = find_in_source(QUERY_PARAMETER, directory)
    require_described("query parameter", in_code, parameters, DESCRIPTIONS)
    yield from table(
        ("query parameter", "meaning"), ((f"`{name}`", text) for name, text in parameters.items())
    )
