"""Test that ``hasys doctor`` names the groups that a shutdown without a majority would kill."""

from types import SimpleNamespace

import pytest

from hasys.guard.fence_plan_entries import CgroupEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import PersistentState, StoredPlan
from hasys.lease.frozen_groups import FreezeScope
from hasys.node.doctor import orderly_stop
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message


def test_only_a_running_group_with_a_bypass_causes_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    def stored(name: str, scope: FreezeScope = FreezeScope.ALWAYS, *, permitted: bool = True) -> StoredPlan:
        return StoredPlan(Plan(name, 1, 1, (CgroupEntry(f"/cg/{name}", "app"),), freeze=scope), permitted=permitted)

    def find_bypass(cgroups: tuple[str, ...], unused_mounts: set[str]) -> str:
        assert {"/backup", "/arbiter"} <= unused_mounts
        return "" if cgroups == ("/cg/plain",) else "a tap"

    group = pb.Object(group={"spec": {"backup": {"repository": "/backup/"}}})
    monkeypatch.setattr(orderly_stop.persistent_object_cache, "read_objects", lambda config: [group])
    monkeypatch.setattr(orderly_stop, "find_bypass", find_bypass)
    plans = stored("vm"), stored("plain"), stored("waiting", permitted=False), stored("stateless", FreezeScope.STALLS)
    state = PersistentState(plans={each.plan.group: each for each in plans})
    (finding,) = orderly_stop.check_orderly_stop(SimpleNamespace(arbiter=SimpleNamespace(path="/arbiter")), state)
    assert has_message(finding.detail, "doctor.killed_at_shutdown", group="vm", cause="a tap")
