"""The layout of the manager's data directory."""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.manager.certificate import ensure_certificate
from hasys.manager.protection.settings import check_active_node
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.portable import IS_WINDOWS, host
from hasys.portable import files as portable_files
from hasys.util.files import ensure_private_directory


def default_data_directory() -> Path:
    """Return the machine's directory for an administrator, and one in the user's data directory for other users.

    Raises ``Refused`` on a node that has only a replica of a protected manager's directory.
    """
    if host.is_administrator():
        check_active_node()
        return host.MANAGER_DIR
    return host.user_data_dir() / "hasys-manager"


@dataclass(frozen=True, slots=True)
class DataDirectory:
    """The directory that holds all state of a manager, except for an external database."""

    path: Path

    @property
    def database_url(self) -> str:
        """The URL of the default SQLite database."""
        return f"sqlite:///{self.path / 'manager.db'}"

    @property
    def clusters_dir(self) -> Path:
        """The directory with one subdirectory per cluster, which holds its client.yaml and the manager's key."""
        return self.path / "clusters"

    @property
    def sign_on_file(self) -> Path:
        """The file in which an administrator configures single sign-on."""
        return self.path / "sign-on.yaml"

    @property
    def url_file(self) -> Path:
        """The file that holds the URL at which users reach the web interface."""
        return self.path / "address"

    def create(self) -> None:
        """Create the directory if necessary. Raises ``Refused`` if it cannot be created or is not writable."""
        try:
            portable_files.make_private_directory(self.clusters_dir)
        except OSError as error:
            raise Refused(
                msg(
                    "manager_data.create_failed",
                    "cannot create {path}: {error}; specify a writable directory with --data",
                    path=self.path,
                    error=error.strerror,
                )
            ) from None
        if IS_WINDOWS:  # Every user may create directories in ProgramData.
            ensure_private_directory(self.path)
        if not os.access(self.path, os.W_OK):
            raise Refused(
                msg("manager_data.not_writable", t"{self.path} is not writable; specify another directory with --data")
            )

    def default_certificate(self, hosts: Sequence[str] = ()) -> tuple[Path, Path]:
        """Return the paths of the self-signed certificate and its key, creating them if necessary."""
        return ensure_certificate(self.path, hosts)
