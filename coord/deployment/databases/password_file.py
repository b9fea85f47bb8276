"""A database's password in the cluster's directory, and the record of its unfinished change."""

from pathlib import Path
from typing import Final, Literal

from coord.config.load import read_text
from coord.deployment.directory.edits import Edits, all_or_nothing
from coord.deployment.directory.git import IGNORED
from coord.deployment.layout import APP_PASSWORD, IGNORED_SECRETS, ServicePaths
from coord.deployment.model import Deployment
from coord.system import SystemRandomSource
from coord.system.files import write_atomically

Account = Literal["agents", "application"]
FILES: Final[dict[Account, str]] = {"agents": "password", "application": APP_PASSWORD}


class PasswordFile:
    """A hidden file beside it has the new password for as long as a change lasts. Raises
    ConfigError."""

    def __init__(self, directory: Path, service: str, account: Account) -> None:
        self._directory, self.service, self.account = directory, service, account
        paths, name = ServicePaths(service), FILES[account]
        self.source, self.target = f"{paths.source}/{name}", f"{paths.etc}/{name}"
        self.path = directory / self.source
        self.command = f"coordctl service password {service} {account}"
        self._chosen = self.path.with_name(f".new-{name}")
        """From before any server gets the password. Releases up to 0.6.0 also left it behind when
        `deploy` had finished the change."""
        self._deploying = self.path.with_name(f".deploying-{name}")
        """Its name once the file has only the new password. A deployment to all hosts ends that."""

    def read(self) -> str:
        return _read(self.path)

    @property
    def chosen(self) -> str:
        """The new password of a change that has not reached its last deployment, or nothing."""
        return _read(self._chosen)

    @property
    def is_deploying(self) -> bool:
        """Whether only the last deployment is left."""
        return _read(self._deploying) == self.read() != ""

    @property
    def has_new_password(self) -> bool:
        """Whether the file has only a new password, which some hosts may lack."""
        return self.is_deploying or self.chosen == self.read() != ""

    def choose(self) -> str:
        """A new password, or an interrupted run's."""
        if not self.chosen:
            with all_or_nothing() as edits:
                ignore_secrets(edits, self._directory, self.service)
                new = SystemRandomSource().token(16).hex().encode()
                write_atomically(self._chosen, new, mode=0o600, shared_directory=True)
                self._deploying.unlink(missing_ok=True)
        return self.chosen

    def put_in_place(self) -> None:
        """Makes the chosen password the file's only one."""
        with all_or_nothing() as edits:
            edits.replace(self.path, f"{self.chosen}\n")
            self._chosen.replace(self._deploying)

    def end_change(self) -> None:
        with all_or_nothing():
            self._chosen.unlink(missing_ok=True)
            self._deploying.unlink(missing_ok=True)


def password_files(deployment: Deployment) -> list[PasswordFile]:
    """Those of all databases."""
    agents = (unit for host in deployment.hosts for unit in host.units if unit.kind == "agent")
    services = sorted({unit.group for unit in agents if unit.database})
    return [
        PasswordFile(deployment.directory, one, account) for one in services for account in FILES
    ]


def ignore_secrets(edits: Edits, directory: Path, service: str) -> None:
    """Completes the .gitignore files of an earlier release's directory."""
    for folder, wanted in ((".", IGNORED), (ServicePaths(service).source, IGNORED_SECRETS)):
        if (path := directory / folder / ".gitignore").exists():
            present = read_text(path).splitlines()
            edits.append(
                path, "".join(f"{one}\n" for one in wanted.splitlines() if one not in present)
            )


def _read(path: Path) -> str:
    return read_text(path).strip() if path.exists() else ""
