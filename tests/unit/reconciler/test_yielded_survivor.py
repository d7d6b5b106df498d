"""The agent of a survivor that has yielded to one with lower epochs, generations and resource versions."""

from pathlib import Path
from unittest.mock import Mock

import anyio
import pytest

from hasys.model.placement_records import RECOVERY_JUMP
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.replicas.replica_record import ReplicaRecordClient
from hasys.resources.ocf_promotable.shared_state import SharedState
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import app, group, running_agent, vip

pytestmark = pytest.mark.anyio


async def test_epoch_that_was_never_permitted_is_released(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group("n1", 1003), vip(), app())
        await anyio.sleep(3)
        agent.put(group("n2", 1))
        await anyio.sleep(3)
        assert (agent.guard.plans, agent.guard.released_epochs) == ({}, {"web": 1003})


@pytest.mark.parametrize(("jumps", "primary"), [(1, "n2"), (2, "n1"), (3, "n2")])
def test_replica_record_of_the_other_survivor_replaces_a_later_one(jumps: int, primary: str) -> None:
    database = pb.PostgreSQL(metadata=pb.Metadata(group="db", name="server"))
    client = ReplicaRecordClient("n1", cache := ObjectCache(), Mock(), Mock(), None, database)

    def observe(version: int, **record: object) -> str:
        cache.groups["db"] = pb.Group(metadata={"resource_version": version}, status={"copies": {"server": record}})
        return client.record.primary

    assert observe(2 * RECOVERY_JUMP, primary="n1", generation=9) == "n1"
    assert observe(jumps * RECOVERY_JUMP, primary="n2", generation=5) == primary


async def test_promotion_state_of_the_other_survivor_replaces_a_later_one() -> None:
    state = SharedState("n1", pb.OcfResource(metadata={"resource_version": 2 * RECOVERY_JUMP}), Mock())
    state.observe(pb.Promotion(revision=7), RECOVERY_JUMP)
    assert state.value.revision == 7
