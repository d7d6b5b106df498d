"""Test that no command releases partly restored data."""

from importlib import import_module
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, Mock

import anyio
import pytest
from click.testing import CliRunner

from hasys.api.schema.deletion_checks import check_deletion
from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.features.backups.agent.restores.context import RestoreContext
from hasys.features.backups.agent.restores.service import GroupRestores
from hasys.features.backups.workflow.restores import execution, planning
from hasys.features.protect.workflow.unprotect import find_holder
from hasys.model.data_restore import CHANGING, Marker, Source
from hasys.model.errors import Refused
from hasys.node import restored_data
from hasys.node.standalone import mode
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message, pattern

CODE = "data_restore.partly_restored"


def group(*, unfinished: bool = True, phase: str = "Failed") -> pb.Group:
    status = {"phase": phase, "restore": {"unfinished": unfinished, "phase": "Failed"}}
    return pb.Group(metadata={"name": "shop"}, spec={"nodes": [{"name": "n1"}]}, status=status)


@pytest.mark.parametrize(
    "ref", [Ref("Group", "", "shop"), Ref("ReplicatedDirectory", "shop", "data"), Ref("SystemdUnit", "shop", "app")]
)
def test_deletion_waits_for_the_restore(ref: Ref) -> None:
    def check(stored: pb.Group) -> list:
        return check_deletion(ref, Mock(group={"shop": stored}.get, list=lambda *_: [], members_of=lambda _: {}))

    assert has_message(str(Invalid(check(group()))), CODE)
    assert check(group(unfinished=False)) == check(group(phase="Running")) == []


def test_mixed_files_are_not_handed_back_to_systemd() -> None:
    with pytest.raises(Refused, match=pattern(CODE)):
        find_holder(group(), ())


@pytest.mark.parametrize("marker", [None, Marker("1", "n1", Source(), phase=CHANGING)], ids=["status", "marker"])
def test_node_neither_leaves_nor_runs_standalone(monkeypatch: pytest.MonkeyPatch, marker: Marker | None) -> None:
    stored = group(unfinished=marker is None)
    objects = [pb.Object(group=stored), pb.Object(replicated_directory={"metadata": {"group": "shop"}})]
    monkeypatch.setattr(restored_data, "run_uncovered", lambda *_: marker)
    monkeypatch.setattr(restored_data.persistent_object_cache, "read_objects", lambda _: objects)
    restored_data.check_no_restore(SimpleNamespace(name="n3"))
    with pytest.raises(Refused, match=pattern(CODE)):
        restored_data.check_no_restore(SimpleNamespace(name="n1"))
    assert has_message(mode._find_obstacle(stored, objects, is_named=True), CODE)


def test_advised_command_ends_the_outdated_status_of_a_degraded_group(monkeypatch: pytest.MonkeyPatch) -> None:
    stored, ref = group(phase="Degraded"), Ref("Group", "", "shop")
    view = Mock(group={"shop": stored}.get, list=lambda *_: [], members_of=lambda _: {})
    advised = str(Invalid(check_deletion(ref, view))).split("'")[-2].split()
    context = RestoreContext(MagicMock(node="n1", **{"cache.groups": {"shop": stored}}), "shop")
    subject = planning.Subject(stored, (pb.ReplicatedDirectory(spec={"path": "/srv"}),), frozenset({"n1"}))
    command = import_module("hasys.features.backups.commands.restore")
    monkeypatch.setattr(context, "write", AsyncMock())
    monkeypatch.setattr(command, "run_even_alone", lambda work: anyio.run(work, None))
    monkeypatch.setattr(planning, "load_subject", AsyncMock(return_value=subject))
    monkeypatch.setattr(execution, "run_operation", AsyncMock(return_value=pb.Operation(status={"state": "Succeeded"})))
    monkeypatch.setattr(
        execution, "call_step", lambda _, __, call, ___: GroupRestores(context).arm(call.arguments["marker"])
    )

    assert CliRunner().invoke(command.restore, advised[3:], input="y\n", catch_exceptions=False).exit_code == 0
    stored.status.restore.CopyFrom(context.status)
    assert check_deletion(ref, view) == []
