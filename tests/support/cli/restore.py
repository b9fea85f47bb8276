"""The configuration of the cluster that a backup is restored into."""

from pathlib import Path

NODES = """
[cluster]
name = "shop"
id = "{id}"
[security]
insecure = true
"""
NODE = """
[[node]]
name = "{0}"
peer = "127.0.0.1:{1}1"
api = "127.0.0.1:{1}2"
http = "127.0.0.1:{1}3"
"""


def write_new_config(id_: str = "shop-2") -> str:
    nodes = "".join(NODE.format(f"n{number}", number) for number in (1, 2, 3))
    Path("new.toml").write_text(NODES.format(id=id_) + nodes)
    return "new.toml"
