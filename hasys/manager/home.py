"""The folder of a manager, and what it needs before it can serve."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from hasys.manager.certificate import ensure_certificate
from hasys.model.errors import Refused


def default_data_directory() -> Path:
    """Of root: below /var/lib; of others: where programs keep their data."""
    if os.geteuid() == 0:
        return Path("/var/lib/hasys-manager")
    return Path(os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share") / "hasys-manager"


@dataclass(frozen=True, slots=True)
class DataDirectory:
    """Everything that a manager keeps is below one folder, unless its database is a server."""

    path: Path

    @property
    def database_url(self) -> str:
        """URL of the database that needs nothing installed."""
        return f"sqlite:///{self.path / 'manager.db'}"

    @property
    def clusters(self) -> Path:
        """A folder for each cluster, with its client.yaml and the manager's key there."""
        return self.path / "clusters"

    @property
    def sign_on_file(self) -> Path:
        """A file that somebody writes: how people log in who have no password here."""
        return self.path / "sign-on.yaml"

    @property
    def url_file(self) -> Path:
        """A file with the address of the page, as people type it."""
        return self.path / "address"

    def create(self) -> None:
        """Raises ``Refused`` where the folder cannot be made or written."""
        try:
            self.clusters.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise Refused(f"{self.path}: {error.strerror}: name a folder that you may write with --data") from None
        if not os.access(self.path, os.W_OK):
            raise Refused(f"{self.path}: no right to write there: name another folder with --data")

    def default_certificate(self) -> tuple[Path, Path]:
        """Certificate and key of the page, when the user gives none."""
        return ensure_certificate(self.path)
