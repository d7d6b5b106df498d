"""Test that the last Active waits, instead of failing, while the leader chooses a replica after a total outage."""

from dataclasses import replace

import pytest

from hasys.api.server.in_sync_set_updates import PeerReports
from hasys.model.cluster_view import ClusterView, DirectoryReplica
from hasys.model.errors import Refused
from hasys.model.timing import PROFILES
from hasys.v1 import api_pb2
from tests.support.messages import has_message
from tests.support.placement.decisions import decide
from tests.support.placement.directories import BOOT, INCARNATIONS, NOW, make_group, make_view

REBOOTED = f"{BOOT}.9"


def must_wait(view: ClusterView, incarnation: str = REBOOTED) -> bool:
    request = api_pb2.ChangeCopySetRequest(node="n1", group="shop", epoch=1, begin={"life": incarnation})
    try:
        PeerReports().check(request, view)
    except Refused as error:
        return has_message(str(error), "agent_directory.waiting_for_choice")
    return False


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize("unreachable", ["", "n2"], ids=["standby boots", "standby stays off"])
def test_last_active_waits_until_it_is_permitted(profile: str, unreachable: str) -> None:
    group = make_group(reports={"n1": DirectoryReplica(REBOOTED), "n2": DirectoryReplica("earlier-boot.2")})
    for elapsed in range(90):
        view = make_view(group, unreachable=unreachable)
        view = replace(view, timing=PROFILES[profile], leader_since=NOW - elapsed)
        if group.record.directories.permitted:
            break
        assert must_wait(view), f"refused after {elapsed} s"
        group = replace(group, record=decide(view, NOW).groups.get("shop", group.record))
    assert group.record.directories.permitted == "n1"
    assert not must_wait(view)


def test_wait_delays_no_in_sync_replica_and_ends_without_a_choice() -> None:
    standby_in_sync = make_group(reports={"n2": DirectoryReplica(INCARNATIONS["n2"])})
    assert not must_wait(replace(make_view(standby_in_sync), leader_since=NOW))
    unreported = replace(make_view(make_group(reports={})), leader_since=NOW)
    assert must_wait(unreported)
    assert not must_wait(unreported, INCARNATIONS["n1"])
    assert not must_wait(replace(unreported, leader_since=0.0))
