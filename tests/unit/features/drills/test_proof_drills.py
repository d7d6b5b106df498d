"""Tests for when a Standby proves a group by itself."""

from types import SimpleNamespace

import anyio
import pytest

from hasys.features.drills.agent.scheduler import FIRST_RETRY_SECONDS, LIMIT_SECONDS, ProofDriller
from hasys.model.drill_options import DrillInconclusive
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.stored_data import reported_directory

pytestmark = pytest.mark.anyio


class Standby:
    """The node n2, whose replica is in sync with n1."""

    def __init__(self, drill=None) -> None:
        status = {"phase": "Running", "assignment": {"node": "n1"}, "directories": {"members": {"n1": "a", "n2": "b"}}}
        self.group = pb.Group(spec={"nodes": [{"name": "n1"}, {"name": "n2"}]}, status=status)
        self.monitor = pb.Monitor(spec={"proof": {"automatic": True}}, status={"proof": {"passing": True}})
        cache = SimpleNamespace(synced=True, groups={"shop": self.group}, monitors=lambda _: {"proof": self.monitor})
        self.resources = {"files": reported_directory("shop", n1="a", n2="b")}
        cache.resources = lambda _: self.resources
        self.nodes = cache.nodes = {"n2": pb.Node()}
        self.reports: list[pb.DrillReport] = []
        self.driller = ProofDriller("n2", cache, drill, self.report)

    async def report(self, report) -> tuple[()]:
        self.reports += report.drills
        return ()


def test_drill_waits_for_the_initial_sync() -> None:
    standby = Standby()
    assert standby.driller.is_due("shop", 0)
    del standby.group.status.directories.members["n2"]
    assert not standby.driller.is_due("shop", 0)


def test_drill_waits_for_the_resync_after_a_reboot() -> None:
    standby = Standby()
    standby.resources["files"] = reported_directory("shop", n1="a", n2="rebooted")
    assert not standby.driller.is_due("shop", 0)


def test_drill_waits_until_a_promotable_instance_follows() -> None:
    standby = Standby()
    standby.resources["redis"] = redis = pb.OcfResource(spec={"promotable": True})
    redis.status.promotion.MergeFrom(pb.Promotion(term=1, primary="n1", instances={"n1": {"data": "Current"}}))
    assert not standby.driller.is_due("shop", 0)
    redis.status.promotion.instances["n2"].data = pb.PromotableInstance.Current
    assert standby.driller.is_due("shop", 0)


def test_drill_does_not_wait_for_a_deleted_database() -> None:
    standby = Standby()
    standby.group.status.copies["pg"].CopyFrom(pb.Copies(system="7", primary="n1"))
    assert standby.driller.is_due("shop", 0)
    standby.resources["pg"] = pb.PostgreSQL(metadata={"name": "pg"})
    assert not standby.driller.is_due("shop", 0)
    standby.group.status.copies["pg"].standbys.append("n2")
    assert standby.driller.is_due("shop", 0), "an asynchronous standby is as current as it will become"


def test_drill_waits_while_the_node_is_drained() -> None:
    standby = Standby()
    standby.nodes["n2"].spec.drained = True
    assert not standby.driller.is_due("shop", 0)


def test_drill_can_be_turned_off() -> None:
    standby = Standby()
    standby.monitor.spec.proof.automatic = False
    assert not standby.driller.is_due("shop", 0)


@pytest.mark.parametrize(
    ("method", "outcome", "generation", "is_due"),
    [
        ("Drill", "Passed", 0, False),
        ("Drill", "Passed", 1, True),
        ("Drill", "Inconclusive", 0, True),
        ("Drill", "Failed", 0, True),
        ("Move", "Failed", 0, False),
    ],
)
def test_drill_depends_on_the_last_result(method: str, outcome: str, generation: int, is_due: bool) -> None:
    standby = Standby()
    standby.monitor.metadata.generation = generation
    standby.monitor.status.proof.results["n2"].CopyFrom(mpb.Proof(method=method, outcome=outcome))
    assert standby.driller.is_due("shop", 0) is is_due


async def test_inconclusive_drill_is_reported_and_repeated_less_often() -> None:
    async def drill(*_):
        raise DrillInconclusive("disk full")

    standby = Standby(drill)
    await standby.driller.drill_due_groups()
    await standby.driller.drill_due_groups()
    assert [(report.inconclusive, report.trouble) for report in standby.reports] == [(True, "disk full")]
    assert standby.driller.is_due("shop", anyio.current_time() + FIRST_RETRY_SECONDS)
    with pytest.raises(DrillInconclusive):
        await standby.driller.run_requested(["shop"], 1, False)
    assert not standby.driller.is_due("shop", anyio.current_time() + FIRST_RETRY_SECONDS)


async def test_requested_drill_interrupts_the_automatic_one() -> None:
    lock, started = anyio.Lock(), anyio.Event()

    async def drill(groups, limit, _):
        assert not lock.locked()
        async with lock:
            started.set()
            if limit == LIMIT_SECONDS:
                await anyio.sleep_forever()
        return pb.DrillReport(groups=groups)

    standby = Standby(drill)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(standby.driller.drill_due_groups)
        await started.wait()
        assert (await standby.driller.run_requested(["shop"], 1, True)).from_backup
    assert not standby.reports
