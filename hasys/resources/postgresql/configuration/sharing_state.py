"""The record of the publication that this node's files correspond to. It survives a rewind, a clone and a reboot."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

from hasys.resources.postgresql.atomic_file_io import write_file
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
    """Return the state. A damaged file counts as none, which at worst quarantines files unnecessarily."""
    try:
        stored = json.loads(_path(cluster).read_bytes())
        publication = Publication.decrypt(stored["publication"], password)
        return SharingState(publication, tuple(stored["hidden"]), stored["outdated"], "failed" in stored)
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return SharingState()


def write_state(cluster: PostgresCluster, password: str, state: SharingState) -> None:
    """Durably replace the state. An empty state has no file."""
    if state == SharingState():
        _path(cluster).unlink(missing_ok=True)
        return
    text = state.publication.encrypt(password) if state.publication is not None else ""
    failed = {"failed": True} if state.has_failed_start else {}
    content = json.dumps({"publication": text, "hidden": state.hidden, "outdated": state.outdated, **failed})
    write_file(_path(cluster), content + "\n", cluster.user)
