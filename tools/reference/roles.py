"""The end of docs/reference/security.md: which role may call which rpc."""

from collections import defaultdict
from collections.abc import Iterator

from coord.server.rpc.auth import ROLE_PERMISSIONS, RPC_PERMISSIONS
from tools.reference.pages import code_list, table


def render() -> Iterator[str]:
    methods = defaultdict(list)
    for rpc, permission in RPC_PERMISSIONS.items():
        service, method = rpc.rpartition(".")[2].split("/")
        roles = [role.name.lower() for role, has in ROLE_PERMISSIONS.items() if permission in has]
        methods[code_list(roles), f"`{service}`"].append(method)
    yield from table(
        ("roles", "service", "rpcs"), ((*key, code_list(names)) for key, names in methods.items())
    )
