"""Test the arguments of ``hasys protect`` for an existing group."""

from types import SimpleNamespace

import pytest

from hasys.features.protect.commands import addition
from hasys.model.errors import Refused
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import Prerequisites, ServiceProfile, UnitProfile
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from tests.support.messages import pattern


def test_container_path_can_be_skipped_only_with_its_project(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(addition, "run_with_client", lambda _: False)
    monkeypatch.setattr(addition.new_parts, "find_uses", lambda _: {})
    stored = layouts.layout_of([pb.Object(group={"metadata": {"name": "shop"}})])
    request = SimpleNamespace(group="shop", merged=(), paths=(), skipped=["web:/data"])

    def add(*parts: UnitProfile) -> list[str]:
        profile = ServiceProfile("", Prerequisites("n1", ""), parts=parts)
        return list(layouts.units(addition._edit(request, stored, profile, JobPlan())))

    assert add(UnitProfile("wiki.service", runs_in=("wiki.slice",))) == ["wiki.service"]
    with pytest.raises(Refused, match=pattern("group_change.skips_layer", name="web:/data")):
        add()
