"""The record of the publication that this node's files correspond to. It survives a rewind, a clone and a reboot."""

import json
from dataclasses import dataclass
from pathlib import Path

from hasys.config.state import records
from hasys.resources.postgresql.atomic_file_io import write_record
from hasys.resources.postgresql.configuration.publication import Publication
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster


@dataclass(frozen=True, slots=True)
class SharingState:
    """The content of the file ``<data directory>.hasys-config``."""

    publication: Publication | None = None
    """The publication that this node last installed or published."""
    hidden: tuple[str, ...] = ()
    """The settings of that publication that are left out of postgresql.auto.conf, because this node overrides them."""
    outdated: str = ""
    """If this node was promoted without the latest publication, a digest of the files that it had then."""
    has_failed_start: bool = False
    """Whether the server has failed to start since this node last installed or published its files."""


def _path(cluster: PostgresCluster) -> Path:
    return cluster.data.with_name(f"{cluster.data.name}.hasys-config")


def read_state(cluster: PostgresCluster, password: str) -> SharingState:
    """Return the state. A file beyond repair counts as none, which at worst quarantines files unnecessarily."""
    try:
        stored = records.read(_path(cluster), json.loads, records.IfRemoved.ACCEPT) or {}
        publication = Publication.decrypt(stored["publication"], password)
        return SharingState(publication, tuple(stored["hidden"]), stored["outdated"], "failed" in stored)
    except ValueError, KeyError, TypeError:
        return SharingState()


def write_state(cluster: PostgresCluster, password: str, state: SharingState) -> None:
    """Durably replace the state. An empty state has no file."""
    if state == SharingState():
        records.remove(_path(cluster))
        return
    text = state.publication.encrypt(password) if state.publication is not None else ""
    failed = {"failed": True} if state.has_failed_start else {}
    content = {"publication": text, "hidden": state.hidden, "outdated": state.outdated, **failed}
    write_record(_path(cluster), content, cluster.user)
