"""Test which sets of final states from ``hasys store hold`` are sufficient for a restore."""

import time

import pytest

from hasys.api.schema.kinds import wrap
from hasys.model.errors import Refused
from hasys.store.backup_restore import Backup
from hasys.store.migration_backup import select_newest
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.v1.api_pb2 import BackupHeader
from tests.support.messages import pattern


def held_backup(held: str, version: int, *, age: float = 0.0) -> Backup:
    """Return a backup of a cluster with three voters, taken from the held member ``held``."""
    nodes = [pb.Node(metadata=pb.Metadata(name=name), spec=pb.NodeSpec(role="Voter")) for name in ("n1", "n2", "w")]
    data = store_pb2.Snapshot(index=version, objects=[wrap(node) for node in nodes]).SerializeToString()
    header = BackupHeader(cluster_id="c", term=1, resource_version=version, held=held)
    header.time.FromSeconds(int(time.time() - age))
    return Backup(header, data)


def test_newest_state_of_a_majority_is_selected() -> None:
    assert select_newest([held_backup("n1", 7), held_backup("w", 9)]).header.held == "w"


def test_etcd_needs_states_of_all_members() -> None:
    """The member that was held first has not read what the others wrote afterwards."""
    assert select_newest([held_backup(f"etcd:{name}", 7) for name in ("n1", "n2", "w")])
    with pytest.raises(Refused, match=pattern("store_migration.files_missing", names="n2, w")):
        select_newest([held_backup("etcd:n1", 7)])


@pytest.mark.parametrize(
    ("backups", "message"),
    [
        ([held_backup("n1", 7)], pattern("store_migration.files_missing", names="n2, w")),
        ([held_backup("", 7), held_backup("n1", 7)], pattern("store_migration.mixed_files")),
        ([held_backup("n1", 7, age=7200), held_backup("n2", 7, age=7200)], pattern("store_migration.files_too_old")),
    ],
    ids=["missing", "mixed", "too old"],
)
def test_possibly_incomplete_states_are_refused(backups: list[Backup], message: str) -> None:
    with pytest.raises(Refused, match=message):
        select_newest(backups)


def test_ordinary_backup_is_accepted_at_any_age() -> None:
    assert select_newest([held_backup("", 7, age=1e6)]).header.resource_version == 7
