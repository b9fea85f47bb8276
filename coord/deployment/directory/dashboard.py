"""The token with which the owner of a cluster's directory reads the dashboard."""

import tomllib
from pathlib import Path
from typing import Final

from coord.config import load
from coord.config.access import TOKEN_BYTES, token_digest
from coord.config.load import read_text
from coord.config.schema import WebAuth
from coord.deployment.directory.edits import Edits, toml
from coord.deployment.directory.git import IGNORED_TOKEN
from coord.deployment.layout import CLUSTER_FILE, DASHBOARD_TOKEN_FILE
from coord.errors import ConfigError
from coord.system import SystemRandomSource

RULE: Final = "dashboard-token"
"""The name of its access rule."""


def add_token(edits: Edits, directory: Path) -> bool:
    """Creates the token and its rule if reading needs a sign-in and there is no such rule. Returns
    whether it did. An earlier token is replaced, so removing the rule revokes it."""
    security = load(directory / CLUSTER_FILE).security
    if security.pages is not WebAuth.SIGN_IN or any(one.name == RULE for one in security.access):
        return False
    token = SystemRandomSource().token(TOKEN_BYTES).hex()
    edits.add_line(directory / ".gitignore", IGNORED_TOKEN)
    edits.vacate(directory / DASHBOARD_TOKEN_FILE)
    edits.create(directory / DASHBOARD_TOKEN_FILE, f"{token}\n", secret=True)
    rule = {"name": RULE, "role": "viewer", "token": f"sha256:{token_digest(token)}"}
    path = directory / CLUSTER_FILE
    section = "\n[[access]]\n" + "".join(f"{key} = {toml(text)}\n" for key, text in rule.items())
    try:
        tomllib.loads(f"{read_text(path)}\n{section}")
    except tomllib.TOMLDecodeError:  # The rules are an inline array.
        with edits.document(path) as file:
            file["access"].append(rule)
    else:
        edits.append(path, section)
    return True


def describe_access(directory: Path, *, show_token: bool) -> list[str]:
    """Lines that lead to the dashboard. With `show_token`, its link signs in."""
    config = load(directory / CLUSTER_FILE)
    security = config.security
    link = f"Dashboard: {'http' if security.insecure else 'https'}://{config.nodes[0].http}/"
    trust = [] if security.insecure else [f"  Your browser must trust {security.ca}"]
    if security.pages is not WebAuth.SIGN_IN:
        return [link, *trust]
    path = directory / DASHBOARD_TOKEN_FILE
    try:
        token = read_text(path).strip()
    except ConfigError:
        token = ""
    if not any(one.token_sha256 == token_digest(token) for one in security.access):
        missing = (
            f"  Sign in with a token. This directory has none in {DASHBOARD_TOKEN_FILE}: copy that "
            f'file, or remove any [[access]] section "{RULE}" and deploy all hosts.'
        )
        return [link, missing, *trust]
    if show_token:
        return [f"{link}#token={token}", *trust]
    return [link, f"  Sign in with the token in {path}", *trust]
