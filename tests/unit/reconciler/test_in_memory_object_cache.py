"""Tests for which changes in the store trigger the reconciliation of a group."""

import pytest

from hasys.api.schema import kinds
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import deleting, group, vip


def apply_objects(cache: ObjectCache, *objects: pb.VirtualIP | pb.Group, synced: bool = False) -> set[str]:
    """Apply the objects to the cache and return the groups that need to be reconciled."""
    return cache.apply(WatchBatch([(kinds.wrap(obj), False) for obj in objects], synced=synced))


def vip_with_status(**status: object) -> pb.VirtualIP:
    resource = vip()
    resource.status.MergeFrom(pb.ResourceStatus(**status))  # type: ignore[arg-type]
    return resource


@pytest.fixture
def cache() -> ObjectCache:
    result = ObjectCache()
    assert apply_objects(result, group(), vip(), synced=True) == {"web"}
    return result


def test_status_update_is_cached_without_triggering_reconcile(cache: ObjectCache) -> None:
    assert apply_objects(cache, vip_with_status(state="Running")) == set()
    assert cache.resources("web")["ip"].status.state == "Running"


def test_deletion_new_spec_or_new_uid_triggers_reconcile(cache: ObjectCache) -> None:
    respecified, recreated = vip(), vip()
    respecified.metadata.generation = 2
    recreated.metadata.uid = "other"
    for new in (deleting(vip()), vip(), respecified, recreated):
        assert apply_objects(cache, new) == {"web"}


def test_relist_triggers_reconcile_of_all_groups(cache: ObjectCache) -> None:
    """The new listing may lack a status that the agent has reported."""
    assert apply_objects(cache, vip_with_status(state="Starting"), synced=True) == {"web"}
