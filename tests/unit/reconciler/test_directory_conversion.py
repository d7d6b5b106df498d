"""Tests for the settings that a replicated directory worker receives, and for changing them while it runs."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.directories.control_protocol import Role, State
from hasys.reconciler.replicas.directory import message_conversion
from hasys.reconciler.replicas.sites import find_async_nodes
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import has_message

LOCAL_NODE = message_conversion.LocalNode(
    "n1", "c", Path("/run"), Path("/lib"), Path("ca"), Path("cert"), Path("key"), (), 1, 2.0
)


@proves("D9")
@pytest.mark.parametrize(
    ("path", "protocol", "exported"),
    [
        ("/srv/files", pb.ShareSpec.NFS, True),
        ("/srv/files/plans", pb.ShareSpec.NFS, True),
        ("/srv/files/plans", pb.ShareSpec.SMB, False),
        ("/srv/filesystem", pb.ShareSpec.NFS, False),
    ],
)
def test_d9_nfs_exported_directory_gets_stable_inode_numbers_from_next_start(
    path: str, protocol: pb.ShareSpec.Protocol, exported: bool
) -> None:
    share = pb.Share(spec=pb.ShareSpec(path=path, protocol=protocol))
    cache: Any = SimpleNamespace(groups={}, nodes={}, resources=lambda _group: {"share": share})
    directory = pb.ReplicatedDirectory(
        metadata=pb.Metadata(name="data"), spec=pb.ReplicatedDirectorySpec(path="/srv/files")
    )
    settings = message_conversion.build_worker_settings(LOCAL_NODE, cache, "shop", [directory])
    assert [entry.exported for entry in settings.directories] == [exported]
    running = tuple(replace(entry, exported=False) for entry in settings.directories)
    assert (
        bool(message_conversion.describe_pending_change(State(Role.WRITING, directories=running), settings)) is exported
    )
    assert not message_conversion.describe_pending_change(
        State(Role.WRITING, directories=settings.directories), settings
    )


def two_sites(**takeover: Any) -> Any:
    """Return a cache with n1 and n2 at one site and dr1 at another."""
    sites = {"n1": "", "n2": "", "dr1": "busan"}
    nodes = {name: pb.Node(spec=pb.NodeSpec(site=site)) for name, site in sites.items()}
    group = pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name=name, **takeover) for name in sites]))
    return SimpleNamespace(groups={"shop": group}, nodes=nodes, stale=False)


@proves("A25")
def test_a25_remote_replica_is_asynchronous_unless_takeover_is_automatic() -> None:
    assert find_async_nodes("n1", two_sites(), "shop") == {"dr1"}
    assert find_async_nodes("dr1", two_sites(), "shop") == {"n1", "n2"}
    assert find_async_nodes("n1", two_sites(takeover=pb.GroupNode.Auto), "shop") == set()


@proves("A25")
def test_a25_remote_replica_gets_final_batch_when_group_moves_there_or_stops() -> None:
    cache = two_sites()
    assert message_conversion.find_final_batch_target("n1", cache, "shop") == "dr1"
    for node, target in {"n2": "", "dr1": "dr1"}.items():
        cache.groups["shop"].status.assignment.node = node
        assert message_conversion.find_final_batch_target("n1", cache, "shop") == target


@pytest.mark.parametrize(
    ("assigned", "primary", "accepted"),
    [("n1", "n1", {"n1"}), ("dr1", "n1", {"n1", "dr1"}), ("", "dr1", {"n1", "dr1"})],
    ids=["the other site is competing", "the group moves there", "the group has stopped there"],
)
def test_replica_accepts_remote_primary_only_when_own_cluster_names_it(assigned, primary, accepted):
    cache = two_sites()
    cache.resources = lambda _group: {}
    status = cache.groups["shop"].status
    status.assignment.node, status.directories.writer, status.directories.members["n1"] = assigned, primary, "life"
    peers = message_conversion.build_worker_settings(replace(LOCAL_NODE, node="n2"), cache, "shop", []).peers
    assert {node for node, peer in peers.items() if peer.may_write} == accepted


@pytest.mark.parametrize(
    ("facts", "is_accepted"),
    [
        ({"assigned"}, True),
        ({"in sync"}, True),
        ({"in sync", "assigned", "stopped"}, True),
        (set(), False),
        ({"assigned", "stopped"}, False),
        ({"in sync", "confirmed off"}, False),
        ({"in sync", "assigned", "from disk"}, False),
    ],
)
def test_replica_refuses_the_last_primary_if_that_may_be_a_survivor(facts: set[str], is_accepted: bool) -> None:
    cache = two_sites()
    status = cache.groups["shop"].status
    status.directories.writer, status.directories.members["n2" if "in sync" in facts else "n1"] = "n2", "life"
    status.assignment.node, status.assignment.stopped = "n2" if "assigned" in facts else "n1", "stopped" in facts
    cache.stale, cache.nodes["n2"].status.fence_confirmed = "from disk" in facts, "confirmed off" in facts
    assert message_conversion.can_be_primary("n2", "n1", cache, "shop") == is_accepted


def test_changed_exclusions_are_reported_as_waiting_for_the_next_start() -> None:
    cache: Any = SimpleNamespace(groups={}, nodes={}, resources=lambda _group: {})
    spec = pb.ReplicatedDirectorySpec(path="/srv/files", exclude=["*.pid", "log"])
    directory = pb.ReplicatedDirectory(metadata=pb.Metadata(name="data"), spec=spec)
    settings = message_conversion.build_worker_settings(LOCAL_NODE, cache, "shop", [directory])

    def notice(*exclude: str) -> str:
        running = (replace(settings.directories[0], exclude=exclude),)
        return message_conversion.describe_pending_change(State(Role.WRITING, directories=running), settings)

    assert has_message(notice("log"), "agent_directory.exclude_restart_needed", group="shop", node="n1")
    assert not notice("log", "*.pid")


@pytest.mark.parametrize("protocol", [pb.ShareSpec.SMB, pb.ShareSpec.NFS])
def test_write_back_applies_from_the_next_start_and_never_to_an_nfs_export(protocol: pb.ShareSpec.Protocol) -> None:
    share, is_nfs = pb.Share(spec=pb.ShareSpec(path="/srv/files", protocol=protocol)), protocol == pb.ShareSpec.NFS
    cache: Any = SimpleNamespace(groups={}, nodes={}, resources=lambda _group: {"share": share})
    spec = pb.ReplicatedDirectorySpec(path="/srv/files", write_mode=pb.ReplicatedDirectorySpec.WriteBack)
    directories = [pb.ReplicatedDirectory(metadata=pb.Metadata(name="data"), spec=spec)]
    settings = message_conversion.build_worker_settings(LOCAL_NODE, cache, "shop", directories)
    assert settings.write_back == (() if is_nfs else ("data",))
    assert bool(message_conversion.describe_unused_write_mode("data", directories, settings)) is is_nfs
    for mounted in ((), ("data",)):
        state = State(Role.WRITING, directories=settings.directories, write_back=mounted)
        assert bool(message_conversion.describe_pending_change(state, settings)) is (mounted != settings.write_back)
