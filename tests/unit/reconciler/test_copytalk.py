"""What a worker of replicated directories is told of the group, and what that changes while it runs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.directories.talk import Role, State
from hasys.reconciler import copytalk
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves

HERE = copytalk.Here("n1", "c", Path("/run"), Path("/lib"), Path("ca"), Path("cert"), Path("key"), (), 1, 2.0)


@proves("D9")
@pytest.mark.parametrize(
    ("path", "protocol", "lasting"),
    [
        ("/srv/files", pb.ShareSpec.NFS, True),
        ("/srv/files/plans", pb.ShareSpec.NFS, True),
        ("/srv/files/plans", pb.ShareSpec.SMB, False),
        ("/srv/filesystem", pb.ShareSpec.NFS, False),
    ],
)
def test_d9_files_that_are_offered_by_nfs_have_the_same_numbers_everywhere_from_the_next_start_on(
    path: str, protocol: pb.ShareSpec.Protocol, lasting: bool
) -> None:
    share = pb.Share(spec=pb.ShareSpec(path=path, protocol=protocol))
    cache: Any = SimpleNamespace(groups={}, nodes={}, resources=lambda _group: {"share": share})
    directory = pb.ReplicatedDirectory(
        metadata=pb.Metadata(name="data"), spec=pb.ReplicatedDirectorySpec(path="/srv/files")
    )
    settings = copytalk.settings(HERE, cache, "shop", [directory])
    assert [one.exported for one in settings.directories] == [lasting]
    held = tuple(replace(one, exported=False) for one in settings.directories)
    assert bool(copytalk.not_yet(State(Role.WRITING, directories=held), settings)) is lasting
    assert not copytalk.not_yet(State(Role.WRITING, directories=settings.directories), settings)


def two_sites(level: int = 14, **takeover: Any) -> Any:
    """n1 and n2 at one site, dr1 at another one."""
    sites = {"n1": "", "n2": "", "dr1": "busan"}
    nodes = {name: pb.Node(spec=pb.NodeSpec(site=site)) for name, site in sites.items()}
    group = pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name=name, **takeover) for name in sites]))
    return SimpleNamespace(groups={"shop": group}, nodes=nodes, level=level)


@proves("A25")
def test_a25_no_write_waits_for_a_copy_at_another_site_unless_the_group_may_go_there_by_itself() -> None:
    assert copytalk.far_nodes("n1", two_sites(), "shop") == {"dr1"}
    assert copytalk.far_nodes("dr1", two_sites(), "shop") == {"n1", "n2"}
    assert copytalk.far_nodes("n1", two_sites(takeover=pb.GroupNode.Auto), "shop") == set()
    assert copytalk.far_nodes("n1", two_sites(level=13), "shop") == set(), "an older worker does not know rounds"


@proves("A25")
def test_a25_the_copy_at_another_site_gets_a_last_round_when_the_group_goes_there_or_stops() -> None:
    cache = two_sites()
    assert copytalk.goes_to("n1", cache, "shop") == "dr1"
    for node, to in {"n2": "", "dr1": "dr1"}.items():
        cache.groups["shop"].status.assignment.node = node
        assert copytalk.goes_to("n1", cache, "shop") == to


@pytest.mark.parametrize(
    ("assigned", "writer", "accepted"),
    [("n1", "n1", {"n1"}), ("dr1", "n1", {"n1", "dr1"}), ("", "dr1", {"n1", "dr1"})],
    ids=["the other site is a rival", "the group moves there", "the group has stopped there"],
)
def test_a_replica_accepts_a_writer_at_another_site_only_if_its_own_cluster_names_it(assigned, writer, accepted):
    cache = two_sites()
    cache.resources = lambda _group: {}
    status = cache.groups["shop"].status
    status.assignment.node, status.directories.writer = assigned, writer
    peers = copytalk.settings(replace(HERE, node="n2"), cache, "shop", []).peers
    assert {node for node, peer in peers.items() if peer.may_write} == accepted
