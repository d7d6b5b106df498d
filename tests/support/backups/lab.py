"""Give a group of a lab cluster backups, without the cost of ``hasys data backup --repository``."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.api.schema.node_steps import backup_steps
from hasys.features.backups.restic.repository import Repository
from hasys.model.snapshots import Snapshot
from hasys.util.backup_secrets import secrets_directory, write_set
from tests.support.backups.repositories import PASSPHRASE, create_repository
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import DirectoryWorkload, directory_workload


@dataclass
class LabBackups:
    """The backups of one group. The secret set has the name of the group."""

    cluster: Cluster
    group: str
    path: Path
    """The repository, which every machine and the test see at this path."""

    def configure(self, **settings: object) -> None:
        """Apply ``spec.backup``. Without ``every``, there is no schedule."""
        stored = json.loads(self.cluster.hasys("config", "get", "group", self.group, "-o", "json"))
        backup = {"repository": str(self.path), "secrets": self.group, "every": "0s", **settings}
        metadata = {"name": self.group, "labels": stored["metadata"].get("labels", {})}
        spec = {**stored["spec"], "backup": backup}
        self.cluster.apply(json.dumps({"apiVersion": "hasys/v1", "kind": "Group", "metadata": metadata, "spec": spec}))

    def take(self, node: str) -> Snapshot:
        command = backup_steps.back_up(self.group).command
        self.cluster.hasys("node", "exec", node, "--", *command, timeout=90)
        return self.snapshots()[-1]

    def snapshots(self) -> list[Snapshot]:
        secrets = secrets_directory(self.cluster.folder / self.cluster.nodes[0] / "node.yaml", self.group)
        return anyio.run(Repository(str(self.path), secrets).snapshots, self.group)


def set_up_backups(cluster: Cluster, group: str, **settings: object) -> LabBackups:
    backups = LabBackups(cluster, group, create_repository(cluster.lab.record.data / f"repository-{group}"))
    for node in cluster.nodes:
        write_set(
            cluster.folder / node / "node.yaml", group, {"repository": str(backups.path), "passphrase": PASSPHRASE}
        )
    backups.configure(**settings)
    return backups


@contextmanager
def backed_up_workload(policy: str = "", **settings: object) -> Iterator[tuple[DirectoryWorkload, LabBackups]]:
    """Yield the busy group ``shop`` with an empty repository."""
    with directory_workload(policy, bothMayWrite=policy == "alone-allowed") as workload:
        yield workload, set_up_backups(workload.cluster, "shop", **settings)
