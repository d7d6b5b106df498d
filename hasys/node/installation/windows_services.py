"""The Windows services of a witness and of the web manager."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.portable import host, needs_linux
from hasys.util.files import ensure_private_directory
from hasys.workflows.progress import ProgressCallback

if sys.platform == "win32":
    from hasys.portable.windows import services
elif TYPE_CHECKING:
    from typing import Any

    services: Any

LOG_FILE = "service.log"


def require_administrator() -> None:
    """Raise :class:`Refused` unless this process may install services."""
    if not host.is_administrator():
        raise Refused(
            msg(
                "windows_service.administrator_required",
                "only an administrator can manage services; open the terminal with 'Run as administrator'",
            )
        )


@dataclass(frozen=True, slots=True)
class WindowsService:
    """A service that runs ``hasys ARGUMENTS`` and writes its log into ``directory``."""

    name: str
    title: str
    arguments: Sequence[str]
    directory: Path
    ports: Sequence[tuple[str, int]]
    """The protocols and ports that other machines connect to."""

    @classmethod
    def of_witness(cls, config: NodeConfig) -> WindowsService:
        """Return the service of a witness. Raise :class:`Refused` for any other member."""
        me = config.me
        if me.role != "Witness":
            raise needs_linux(config.name)
        return cls(
            f"hasys-{config.instance}",
            f"hasys witness {config.name} of cluster {config.cluster}",
            ("witness", "run", "--config", str(config.path)),
            config.path.parent,
            (("TCP", me.api_port), ("TCP", me.raft_port), ("UDP", me.lease_port)),
        )

    @classmethod
    def of_manager(cls, options: Sequence[str], port: int) -> WindowsService:
        """Return the service of the web manager, which passes ``options`` to ``hasys manager run``."""
        arguments = ("manager", "run", "--data", str(host.MANAGER_DIR), *options)
        return cls("hasys-manager", "hasys manager", arguments, host.MANAGER_DIR, (("TCP", port),))

    def command_line(self) -> str:
        return str(services.command_line(self.arguments, self.directory / LOG_FILE))

    def firewall_commands(self) -> list[str]:
        """Return the commands that open the ports of this service in Windows Defender Firewall."""
        return [
            f"netsh advfirewall firewall add rule name={self.name} dir=in action=allow protocol={protocol} "
            f'localport="{ports}"'
            for protocol in ("TCP", "UDP")
            if (ports := ",".join(str(port) for kind, port in self.ports if kind == protocol))
        ]

    def start(self, on_progress: ProgressCallback) -> None:
        """Install or update the service, and start or restart it. Raises ``Refused`` or ``OSError``."""
        require_administrator()
        for directory in (self.directory, host.CLUSTERS_DIR):  # The service trusts the files in both.
            ensure_private_directory(directory)
        services.install(self.name, self.title, self.arguments, self.directory / LOG_FILE)
        on_progress(
            msg(
                "windows_service.started",
                "started the service {name}, which also starts at boot; its log is {path}",
                name=self.name,
                path=self.directory / LOG_FILE,
            )
        )
        on_progress(
            msg(
                "windows_service.firewall",
                "if the firewall does not yet admit its ports, run:\n  {commands}",
                commands="\n  ".join(self.firewall_commands()),
            )
        )

    def remove(self, on_progress: ProgressCallback) -> None:
        """Stop and delete the service, but keep its data. Raises ``Refused`` or ``OSError``."""
        require_administrator()
        if services.remove(self.name):
            on_progress(
                msg(
                    "windows_service.removed",
                    "removed the service {name}; its data remains in {path}",
                    name=self.name,
                    path=self.directory,
                )
            )
        else:
            on_progress(msg("windows_service.not_installed", t"the service {self.name} is not installed"))
