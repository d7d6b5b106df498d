"""The list of the clusters that the shared witness serves, and the status that it publishes about them.

The list is a directory with one symbolic link per cluster, which points to the witness's node.yaml. The service follows
changes of the directory while it runs.
"""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.config import DNS_LABEL, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, NotFound, Refused
from hasys.node import paths as node_paths
from hasys.util import dataclass_json
from hasys.util.files import lock_directory, read_or_empty, replace_symlink, sync_directory
from hasys.util.role_lock import RoleLock

DIRECTORY_VARIABLE = "HASYS_WITNESS_DIR"
"""Names another directory for the list, so that a user other than root can run a shared witness."""
WORKER_VARIABLE = "HASYS_SHARED_WITNESS"
"""Is set in the worker processes, and therefore in the helper programs that their stores start."""
_RUN_DIR = Path("/run/hasys/witness.d")

STARTING, JOINING, READY, DEGRADED, NO_QUORUM = "Starting", "Joining", "Ready", "Degraded", "NoQuorum"
REMOVED, FAILED, HUNG, STOPPED = "Removed", "Failed", "Hung", "Stopped"


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The state of one cluster, as its store on this machine sees it."""

    name: str = ""
    """The name of the cluster's link in the registry."""
    state: str = STARTING
    message: str = ""
    leader: str = ""
    state_bytes: int = 0
    objects: int = 0
    pid: int = 0
    """The worker process, or 0 if the store is not running."""
    peer_addresses: tuple[str, ...] = ()


class Registry:
    """The clusters of this machine's shared witness."""

    def __init__(self) -> None:
        custom = os.environ.get(DIRECTORY_VARIABLE)
        self.directory = Path(custom).resolve() if custom else node_paths.CLUSTERS_DIR / "witness.d"
        self.run_dir = self.directory / ".run" if custom else _RUN_DIR
        self.status_file = self.run_dir / "status.json"
        self.lock = RoleLock(self.run_dir, "witness")

    def links(self) -> dict[str, Path]:
        """Return the path of each cluster's node.yaml, by name. The files are not read."""
        links = {}
        with suppress(FileNotFoundError), os.scandir(self.directory) as entries:
            for entry in entries:
                if DNS_LABEL.match(entry.name) and entry.is_symlink():
                    with suppress(FileNotFoundError):
                        links[entry.name] = self.directory / os.readlink(entry)
        return dict(sorted(links.items()))

    def configs(self) -> dict[str, NodeConfig]:
        """Return the configuration of each cluster, by name, leaving out those that cannot be read."""
        configs = {}
        for name, path in self.links().items():
            with suppress(ConfigRefused):
                configs[name] = load(path)
        return configs

    def path_of(self, name: str) -> Path:
        """Return the node.yaml of the cluster ``name``. Raises ``NotFound``."""
        if (path := self.links().get(name)) is None:
            raise NotFound(
                msg(
                    "shared_witness.unknown_cluster",
                    t"the shared witness has no cluster {name!r}; see 'hasys witness list'",
                )
            )
        return path

    def name_of(self, config: NodeConfig) -> str:
        """Return the name under which this member is registered, or "" if it is not."""
        if config.me.runs_groups:
            return ""
        with suppress(PermissionError):
            return next((name for name, path in self.links().items() if path.resolve() == config.path), "")
        return ""

    def add(self, config: NodeConfig) -> str:
        """Register a witness unless it is registered, and return its name. Raises ``Refused`` and ``OSError``."""
        if name := self.name_of(config):
            return name
        if reason := explain_unshareable(config):
            raise Refused(reason)
        self.directory.mkdir(mode=0o755, parents=True, exist_ok=True)
        with lock_directory(self.directory):
            return self._add_unless_conflicting(config)

    def _add_unless_conflicting(self, config: NodeConfig) -> str:
        for name, other in self.configs().items():
            if other.cluster_id == config.cluster_id:
                raise Refused(
                    msg(
                        "shared_witness.second_vote",
                        "this machine is already a witness of this cluster ({path}), and must not have two votes",
                        path=other.path,
                    )
                )
            if other.run_dir == config.run_dir:
                raise Refused(
                    msg(
                        "shared_witness.run_dir_in_use",
                        "cluster {name} already uses {directory}; set another runDir in {path}",
                        name=name,
                        directory=config.run_dir,
                        path=config.path,
                    )
                )
        taken = self.links()
        names = [n for n in (config.cluster, config.path.parent.parent.name) if DNS_LABEL.match(n) and n not in taken]
        name = names[0] if names else f"{config.cluster[:54]}-{config.cluster_id[:8].lower()}"
        self.write_link(name, config.path)
        sync_directory(self.directory.parent)
        return name

    def write_link(self, name: str, path: Path) -> None:
        """Create or replace a link. The service restarts the store of a link that was replaced."""
        replace_symlink(self.directory / name, path)

    def remove(self, name: str) -> None:
        (self.directory / name).unlink(missing_ok=True)
        sync_directory(self.directory)

    def is_running(self) -> bool:
        """Return whether the service is running."""
        return self.lock.recorded_holder() is not None

    def published(self) -> dict[str, ClusterStatus]:
        """Return the status that the running service has published. It includes clusters that are still stopping."""
        if self.is_running():
            with suppress(dataclass_json.DecodeError):
                statuses = dataclass_json.decode(tuple[ClusterStatus, ...], read_or_empty(self.status_file))
                return {status.name: status for status in statuses}
        return {}

    def statuses(self) -> list[ClusterStatus]:
        """Return the status of every registered cluster."""
        published, default = self.published(), STARTING if self.is_running() else STOPPED
        return [published.get(name, ClusterStatus(name, default)) for name in self.links()]


def explain_unshareable(config: NodeConfig) -> str:
    """Return why the shared witness cannot run this member, or "" if it can."""
    if config.me.runs_groups:
        return msg(
            "shared_witness.not_a_witness", "{path}: {node} is not a witness", path=config.path, node=config.name
        )
    if config.etcd is not None or config.telemetry is not None:
        return msg(
            "shared_witness.unsupported_setting",
            "{path}: a shared witness does not support '{setting}'; remove it, or give this witness its own port "
            "with ADDR:PORT",
            path=config.path,
            setting="etcd" if config.etcd is not None else "telemetry",
        )
    return ""


def refuse_if_shared(config: NodeConfig) -> None:
    """Raise ``Refused`` if the member is shared. Commands that signal the store's process call this first."""
    if Registry().name_of(config):
        raise Refused(
            msg(
                "shared_witness.process_is_shared",
                "{node} shares its process with other clusters; run this command on a node",
                node=config.name,
            )
        )


def tcp_endpoints(config: NodeConfig) -> set[tuple[str, int]]:
    """Return the addresses and TCP ports on which a witness listens."""
    return {(address, port) for address in config.me.addresses for port in (config.me.api_port, config.me.raft_port)}
