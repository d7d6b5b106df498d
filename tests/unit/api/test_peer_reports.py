"""Tests that a new primary of two nodes waits until the leader knows what the other node has written."""

from dataclasses import replace

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.server.in_sync_set_updates import PeerReports
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern
from tests.support.placement.directories import IN_SYNC_SET, make_group, make_view

VIEW = replace(make_view(make_group()), two_node_takeover=True, leader_since=50.0)
BEGIN = api.ChangeCopySetRequest(node="n1", group="shop", epoch=IN_SYNC_SET.epoch + 1)


def report_of(node: str) -> api.ReportRequest:
    status = pb.CopyStatus(directory=pb.DirectoryCopy())
    report = api.CopyReport(key=Ref("ReplicatedDirectory", "shop", "data").key(), status=status)
    return api.ReportRequest(node=node, copies=[report])


def test_only_a_report_of_the_peer_to_this_leader_lets_a_new_primary_begin() -> None:
    reports = PeerReports()
    reports.record(report_of("n2"), replace(VIEW, leader_since=10.0))
    reports.record(report_of("n1"), VIEW)
    with pytest.raises(Refused, match=pattern("agent_directory.waiting_for_peer")):
        reports.check(BEGIN, VIEW)
    reports.record(report_of("n2"), VIEW)
    reports.check(BEGIN, VIEW)


@pytest.mark.parametrize(
    "in_sync_set",
    [
        replace(IN_SYNC_SET, members={"n1": IN_SYNC_SET.members["n1"]}),
        replace(IN_SYNC_SET, epoch=BEGIN.epoch),
        IN_SYNC_SET.force_primary("n1"),
    ],
    ids=["peer out of sync", "same epoch", "forced"],
)
def test_no_report_is_awaited_that_the_peer_would_not_repeat(in_sync_set) -> None:
    with pytest.raises(Refused):
        PeerReports().check(BEGIN, VIEW)
    PeerReports().check(BEGIN, replace(VIEW, groups={"shop": make_group(in_sync_set)}))
