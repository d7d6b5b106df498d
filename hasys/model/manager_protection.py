"""The settings of a protected web manager, which runs as a group. Every node of that group stores a copy."""

from collections.abc import Mapping
from dataclasses import field

from hasys.model.value_class import value_class

MANAGER_UNIT = "hasys-manager.service"
DATA_DIRECTORY = "/var/lib/private/hasys-manager"
"""The real location of /var/lib/hasys-manager. systemd adapts the owner of its files to the node's dynamic user."""
SETTINGS_FILE = "/etc/hasys-manager/protection.json"


@value_class
class ManagerProtection:
    """The addresses of a protected manager, and the options of its service."""

    cluster: str
    group: str
    address: str
    """The virtual IP, without a prefix length."""
    port: int
    nodes: Mapping[str, str] = field(default_factory=dict)
    """The address at which browsers reach each node of the group."""
    hostname: str = ""
    """The DNS name of the virtual IP, if it has one."""
    certificate: tuple[str, ...] = ()
    """The paths of the user's certificate and its key. Empty selects the self-signed certificate."""
    proxy: str = ""
    listen: str = "0.0.0.0:7443"
    """The option in the manager's unit. It takes effect again when the protection is removed."""
    version: str = ""
    """The version of hasys on the node that wrote these settings."""

    @property
    def url(self) -> str:
        """The URL at which users normally reach the manager."""
        return f"https://{format_endpoint(self.hostname or self.address, self.port)}"

    @property
    def emergency_urls(self) -> dict[str, str]:
        """The URL of each node's emergency instance."""
        return {node: f"https://{format_endpoint(address, self.port)}" for node, address in sorted(self.nodes.items())}

    @property
    def certificate_names(self) -> tuple[str, ...]:
        """The host names and addresses for which the certificate must be valid."""
        return tuple(filter(None, (self.hostname, self.address, *self.nodes, *self.nodes.values())))


@value_class
class ManagerCheck:
    """The request to check whether a node can run the manager that now runs on ``source``."""

    protection: ManagerProtection
    source: str
    identical_files: Mapping[str, str] = field(default_factory=dict)
    """The fingerprints of the certificate files and of the unit's drop-ins."""


def format_endpoint(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
