"""The agent finds a reverted DRBD replica, the writes of a split brain, and settings that can lose writes."""

from pathlib import Path

import pytest

from hasys.api.schema.kinds import Ref, wrap
from hasys.api.schema.kinds.replicated_volume import STANDS_ALONE
from hasys.config.state.divergences import DivergenceIndex
from hasys.conversion.placement_input import group_of
from hasys.linux import drbd
from hasys.model import cluster_level
from hasys.model.drbd_fencing import handler_line, list_settings
from hasys.model.drbd_settings import list_required_settings
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.watch import ReplicaNotes, VolumeWatch, write_notes
from hasys.util import systemd
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.lab.fake_drbd import FakeDrbd
from tests.support.messages import has_message

pytestmark = [pytest.mark.anyio, proves("D1")]


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


class Node:
    """The node n1, which stores its reports at once. Its peer n2 has last served the volume."""

    def __init__(self, directory: Path, version: int) -> None:
        self.directory, self.drbd, self.cache = directory, FakeDrbd(directory / "drbd", version), ObjectCache()
        self.drbd.set(fencing=True, handler=handler_line(0))
        self.admin, self.has_leader = DrbdAdmin(self.drbd.kernel), True
        self.cache.level = cluster_level.REPLICA_COMPARISON
        self.group = pb.Group(metadata={"name": "db"}, spec={"nodes": [{"name": "n1"}, {"name": "n2"}]})
        self.group.status.copies["data"].CopyFrom(pb.Copies(system="uid", primary="n2"))
        self.volume = pb.ReplicatedVolume(
            metadata={"name": "data", "group": "db", "uid": "uid"}, spec={"drbd_resource": "r0", "device": "/dev/drbd0"}
        )
        self.volume.status.copies["n2"].volume.pulse = 10
        self.watch = VolumeWatch("n1", self.cache, self.admin, directory, self._store, lambda: self.has_leader, "c-n1")

    def _store(self, ref: Ref, status: pb.CopyStatus) -> None:
        self.volume.status.copies["n1"].CopyFrom(status)

    async def examine(self) -> str:
        """Return why the replica would not be promoted."""
        self.cache.apply(WatchBatch([(wrap(self.group), False), (wrap(self.volume), False)], synced=True))
        refusal = await self.watch.find_refusal(self.volume)
        await self.watch.examine_volumes()
        return refusal

    def explain_not_redundant(self) -> str:
        group = group_of(self.group, {Ref("ReplicatedVolume", "db", "data"): wrap(self.volume)})
        return group.reverted_replica or group.divergence

    def boot(self, instance: str = "c-n1") -> None:
        """Do what the volume's unit does."""
        self.drbd.set(state="StandAlone", peer_role="Unknown", peer_disk="DUnknown")
        drbd.set_mark(mark := drbd.postponement_mark("r0"))
        mark.write_text(f"{instance}\n")

    def lose_peer(self) -> None:
        self.drbd.set(state=self.drbd.searching, peer_role="Unknown", peer_disk="DUnknown")


@pytest.fixture(params=[8, 9])
def node(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    monkeypatch.setattr(drbd, "HOLD_DIRECTORY", str(tmp_path / "run"))
    monkeypatch.setattr(systemd, "UNIT_DIR", tmp_path / "units")
    return Node(tmp_path, request.param)


async def test_reverted_replica_is_neither_promoted_nor_connected_until_it_is_resolved(node: Node) -> None:
    await run_abandonable(write_notes, node.directory, "uid", ReplicaNotes(pulse=3))
    node.volume.status.copies["n1"].volume.pulse = 9
    assert has_message(await node.examine(), "replicated_volume.reverted", node="n1")
    assert node.drbd.calls == ["disconnect r0"]
    assert has_message(node.explain_not_redundant(), "replicated_volume.reverted", node="n1")
    node.volume.status.copies["n1"].volume.pulse = 9  # The leader keeps the highest one.
    drbd.set_mark(drbd.resolved_revert_mark("r0"))
    await node.examine()
    assert node.volume.status.copies["n1"].volume.pulse > 9
    assert not await node.examine()
    assert not node.explain_not_redundant()


@pytest.mark.parametrize(("pulse", "calls"), [(9, ["connect r0"]), (3, ["disconnect r0"])])
async def test_replica_connects_after_a_boot_only_if_a_leader_confirms_its_pulse(
    node: Node, pulse: int, calls: list[str]
) -> None:
    await run_abandonable(write_notes, node.directory, "uid", ReplicaNotes(pulse=pulse))
    node.boot()
    node.has_leader = False
    await node.examine()
    assert not node.drbd.calls
    node.has_leader = True
    node.volume.status.copies["n1"].volume.pulse = 9
    await node.examine()
    assert node.drbd.calls == calls
    assert not node.admin.is_postponed("r0")


@pytest.mark.parametrize(("instance", "calls"), [("c-n1", ["connect r0"]), ("other-n1", [])])
@pytest.mark.parametrize("cause", ["level", "group"])
async def test_replica_that_has_no_pulse_is_connected_by_the_agent_for_which_it_waits(
    node: Node, cause: str, instance: str, calls: list[str]
) -> None:
    node.boot(instance)
    if cause == "level":
        node.cache.level -= 1
    else:
        del node.group.spec.nodes[0]
    node.cache.apply(WatchBatch([(wrap(node.group), False), (wrap(node.volume), False)], synced=True))
    await node.watch.examine_volumes()
    assert node.drbd.calls == calls


async def test_replica_whose_notes_are_damaged_counts_as_reverted(node: Node) -> None:
    (node.directory / "volume-uid.json").write_bytes(bytes(163))
    node.volume.status.copies["n1"].volume.pulse = 9
    assert has_message(await node.examine(), "replicated_volume.reverted", node="n1")


async def test_accepted_revert_is_promoted_also_after_a_boot_but_never_connected(node: Node) -> None:
    await run_abandonable(write_notes, node.directory, "uid", ReplicaNotes(pulse=3))
    node.volume.status.copies["n1"].volume.pulse = 9
    assert has_message(await node.examine(), "replicated_volume.accept_revert", other="n2")
    drbd.set_mark(drbd.accepted_revert_mark("r0"))
    for _ in range(2):
        node.volume.status.copies["n1"].volume.pulse = 9  # The leader keeps the highest one.
        assert not await node.examine()
        assert not (await node.admin.status("r0", "/dev/drbd0")).start_blocker()
        node.admin.forget_accepted_revert("r0")
        node.boot()
        node.watch = VolumeWatch("n1", node.cache, node.admin, node.directory, node._store, lambda: True, "c-n1")
    assert "connect r0" not in node.drbd.calls


async def test_service_that_connects_at_boot_ends_the_redundancy_but_stops_nothing(node: Node) -> None:
    (wants := systemd.UNIT_DIR / "multi-user.target.wants").mkdir(parents=True)
    (wants / "drbd.service").touch()
    del node.group.status.copies["data"]
    assert not await node.examine()
    assert has_message(node.explain_not_redundant(), "drbd_settings.connects_at_boot", node="n1")


async def test_standby_connects_to_a_lost_peer_only_after_that_has_compared_its_disk(node: Node) -> None:
    node.lose_peer()
    await node.examine()
    assert not node.drbd.calls, "only the link has failed"
    node.has_leader = False
    await node.examine()
    assert not (await node.admin.status("r0", "/dev/drbd0")).start_blocker(), "a failover remains possible"
    node.has_leader = True
    for pulse, calls in ((10, ["disconnect r0"]), (11, ["disconnect r0"]), (12, ["disconnect r0", "connect r0"])):
        node.volume.status.copies["n2"].volume.pulse = pulse
        await node.examine()
        assert node.drbd.calls == calls
    assert not node.admin.is_postponed("r0")


async def test_standby_that_takes_over_connects_at_once(node: Node) -> None:
    node.lose_peer()
    node.has_leader = False
    await node.examine()
    node.drbd.set(role="Primary")
    for _ in range(2):
        await node.examine()
    assert node.drbd.calls == ["disconnect r0", "connect r0"]


async def test_volume_that_is_deleted_while_its_connection_is_postponed_connects_again(node: Node) -> None:
    node.lose_peer()
    node.has_leader = False
    await node.examine()
    node.cache.apply(WatchBatch([(wrap(node.volume), True)], synced=True))
    await node.watch.examine_volumes()
    assert node.drbd.calls == ["disconnect r0", "connect r0"]
    assert not node.admin.is_postponed("r0")


@pytest.mark.parametrize(("primary", "blocks", "count"), [("n2", 8, 1), ("n1", 8, 0), ("n2", 0, 0)])
async def test_split_brain_reports_the_writes_of_the_side_that_does_not_serve(
    node: Node, primary: str, blocks: int, count: int
) -> None:
    node.lose_peer()
    node.drbd.set(role="Primary", oos=blocks)
    await node.examine()
    node.group.status.copies["data"].primary = primary
    node.drbd.set(role="Secondary", state="StandAlone")
    for _ in range(2):
        await node.examine()
    entries = DivergenceIndex(node.directory).entries()
    assert [(each.group, each.resources, 0 < each.since < each.found) for each in entries] == [
        ("db", ("data",), True)
    ] * count


async def test_unsafe_settings_stop_a_new_volume_and_end_the_redundancy_of_an_existing_one(node: Node) -> None:
    node.drbd.set(protocol="A")
    stored = node.group.status.copies.pop("data")
    assert has_message(await node.examine(), "drbd_settings.unsafe", settings="protocol C;")
    node.group.status.copies["data"].CopyFrom(pb.Copies(system="uid", primary=stored.primary))
    assert not await node.examine()
    assert has_message(node.explain_not_redundant(), "drbd_settings.unsafe", settings="protocol C;")


@pytest.mark.parametrize("lack", [{"fencing": False}, {"handler": 'fence-peer "crm-fence-peer.sh";'}])
async def test_volume_without_the_handler_is_unsafe(node: Node, lack: dict[str, object]) -> None:
    node.drbd.set(**lack)
    del node.group.status.copies["data"]
    settings = " ".join(list_settings(0, node.drbd.version))
    assert has_message(await node.examine(), "drbd_settings.unsafe", settings=settings)
    assert has_message(node.explain_not_redundant(), "drbd_settings.unsafe", settings=settings)


@pytest.mark.parametrize(
    ("shown", "replicas", "required"),
    [
        ("", 2, []),
        ("", 3, ["quorum majority"]),
        ("quorum\t\t1;", 3, ["quorum majority"]),
        ("quorum\t\tmajority;", 3, []),
        ("after-sb-0pri\t\tdiscard-zero-changes;\n\tafter-sb-1pri\tconsensus;", 2, []),
        (
            "after-sb-0pri\t\tdiscard-zero-changes;\n\tafter-sb-1pri\tdiscard-secondary;",
            2,
            ["after-sb-1pri disconnect"],
        ),
    ],
)
def test_required_settings(shown: str, replicas: int, required: list[str]) -> None:
    assert list_required_settings(shown, replicas) == required


async def test_split_brain_is_reported_if_only_the_other_node_has_given_up(node: Node) -> None:
    node.lose_peer()
    node.drbd.set(oos=8)
    await node.examine()
    assert not DivergenceIndex(node.directory).entries()
    node.volume.status.copies["n2"].state = STANDS_ALONE
    await node.examine()
    assert len(DivergenceIndex(node.directory).entries()) == 1
