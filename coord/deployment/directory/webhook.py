"""The file of a cluster's directory that has the URL for notifications."""

import re
from pathlib import Path

from coord.config import Config
from coord.config.load import parse, read_text
from coord.config.webhook_url import USUAL_FILE, read_url
from coord.deployment.directory.edits import Edits
from coord.deployment.directory.git import git
from coord.deployment.layout import CLUSTER_FILE
from coord.errors import ConfigError

ON_HOST = Path("/etc/coord")


def url_file_contents(directory: Path, config: Config) -> dict[Path, bytes]:
    """What a node gets of it, if there is one. Raises ConfigError."""
    if (path := config.notifications.url_file) is None:
        return {}
    file = directory / CLUSTER_FILE
    on_host = parse(read_text(file), ON_HOST / CLUSTER_FILE).notifications.url_file
    if on_host != ON_HOST / path.name or not re.fullmatch(r"\w[\w.-]*", path.name):
        raise ConfigError(
            f"{file}: notifications.url_file must be the plain name of a file beside it, such as "
            f'"{USUAL_FILE}", so that it is right both here and on the hosts'
        )
    return {path: f"{read_url(path)}\n".encode()}


def ignore_url_file(edits: Edits, directory: Path, config: Config) -> list[str]:
    """Adds it to .gitignore if needed. Returns notes for the operator."""
    # The file stays when `git revert` takes away both the setting and its line in .gitignore.
    if not (path := config.notifications.url_file or directory / USUAL_FILE).exists():
        return []
    pattern = f"{USUAL_FILE}*" if path.name.startswith(USUAL_FILE) else f"/{path.name}"
    edits.add_line(directory / ".gitignore", pattern)
    if not git(directory, "ls-files", "--", path.name):
        return []
    return [
        f"git has {path.name}, whose URL is a secret; run `git rm --cached {path.name}`, and "
        f"replace the webhook"
    ]
