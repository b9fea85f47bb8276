"""What a deployment does about changes of passwords that `service password` has begun."""

from collections.abc import Iterator

from coord.deployment.databases.password_file import PasswordFile, password_files
from coord.deployment.model import Deployment
from coord.deployment.rollout.database_access import open_database
from coord.deployment.rollout.site import Site


class PasswordChanges:
    def __init__(self, deployment: Deployment, *, reaches_all_hosts: bool) -> None:
        files = password_files(deployment)
        applications = [file for file in files if file.account == "application"]
        self.databases = {file.service for file in applications if file.has_new_password}
        """Those whose application has a new password, which the server accepts already."""
        self._two_passwords = [
            file
            for file in applications
            if any(
                unit.database != "postgres"
                for unit in deployment.units(file.service, "agent").values()
            )
        ]
        """Those whose server accepts the old password too while a change lasts."""
        self._ending = [file for file in files if reaches_all_hosts and self._can_end(file)]
        self._left = [f for f in files if (f.chosen or f.is_deploying) and f not in self._ending]

    def _can_end(self, file: PasswordFile) -> bool:
        """A record from up to 0.6.0 ends no old password, which clients may have used since."""
        return file.is_deploying if file in self._two_passwords else file.has_new_password

    def describe(self) -> Iterator[str]:
        for file in self._ending:
            if file in self._two_passwords:
                yield f"end the old password of the application of {file.service}"

    def notes(self) -> Iterator[str]:
        for file in self._left:
            yield f"the change of {file.source} ends only with: {file.command}"

    def end(self, site: Site) -> None:
        """Call it once the hosts match the directory."""
        for file in self._ending:
            if file in self._two_passwords:
                database = open_database(site, file.service)
                only = f"IDENTIFIED BY '{file.read()}'"
                only = "DISCARD OLD PASSWORD" if database.kind == "mysql" else only
                database.execute(f"ALTER USER `{database.name}` {only}")
            file.end_change()
