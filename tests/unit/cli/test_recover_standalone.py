"""The checks and warnings with which standalone mode begins and ends."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.cli.commands.recover import command
from hasys.node.standalone import mode
from hasys.node.standalone.units import UnitSet
from hasys.observation.own_links import OwnLinks
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message


@pytest.fixture
def changes(cluster_dir: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Act as root on n1, and return the replacement of every function that would change the machine."""
    monkeypatch.setenv("HASYS_NODE_CONFIG", str(cluster_dir / "n1" / "node.yaml"))
    monkeypatch.setattr("hasys.portable.host.is_administrator", lambda: True)
    monkeypatch.setattr(mode, "read_record", lambda _: mode.Record(groups=("web",)))
    monkeypatch.setattr(mode, "plan_standalone", lambda *_: mode.StandalonePlan([], [], UnitSet(units={"web": []})))
    replacement = Mock()
    for module, name in ((mode, "enter"), (mode, "start"), (mode, "leave"), (command, "_run")):
        monkeypatch.setattr(module, name, replacement)
    return replacement


@pytest.mark.parametrize(
    ("flags", "responses", "code", "acts"),
    [
        ("--yes", ["", ""], "standalone.active", True),
        ("--dry-run", [""], "standalone.plan", False),
        ("", [""], "recover.not_confirmed", False),
        ("--yes", ["", "n2"], "standalone.servers_respond", False),
        ("--undo --yes", ["", ""], "standalone.this_node_wins", True),
        ("--undo --yes", ["", "n2"], "recover.plan_changed", False),
        ("--undo --yes", ["n2"], "recover.not_confirmed", False),
        ("--undo --yes --accept-loss", ["n2"], "standalone.others_win", True),
    ],
)
def test_other_server_is_checked_before_and_after_the_question(
    hasys: Run, changes: Mock, monkeypatch: pytest.MonkeyPatch, flags: str, responses: list[str], code: str, acts: bool
) -> None:
    monkeypatch.setattr(command, "find_running_member", Mock(side_effect=responses))
    result = hasys("recover", "--standalone", *flags.split())
    assert (has_message(result.output, code), changes.called) == (True, acts), result.output


@pytest.mark.parametrize(("answer", "acts"), [("yes", True), (" 예", True), ("y", False), ("", False), ("no", False)])
def test_warning_needs_a_whole_word(
    hasys: Run, changes: Mock, monkeypatch: pytest.MonkeyPatch, answer: str, acts: bool
) -> None:
    monkeypatch.setattr(command, "find_running_member", lambda *_: "")
    monkeypatch.setattr(command, "_is_interactive", lambda: True)
    monkeypatch.setattr("click.prompt", lambda *_, **__: answer)
    assert (hasys("recover", "--standalone").exit_code == 0, changes.called) == (acts, acts)


@pytest.mark.usefixtures("changes")
def test_undo_names_the_groups_whose_data_may_not_prevail(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    omitted = pb.Object(ocf_resource={"metadata": {"group": "web", "name": "galera"}})
    monkeypatch.setattr(command, "find_running_member", lambda *_: "")
    monkeypatch.setattr(mode.persistent_object_cache, "read_objects", lambda _: [omitted])
    output = hasys("recover", "--standalone", "--undo", "--dry-run").output
    assert has_message(output, "standalone.partial_groups", names="web")


@pytest.mark.parametrize("flags", ["--yes --accept-loss", "--undo --yes --accept-loss"])
def test_unplugged_server_changes_nothing(
    hasys: Run, changes: Mock, monkeypatch: pytest.MonkeyPatch, flags: str
) -> None:
    monkeypatch.setattr(command, "find_running_member", lambda *_: "")
    monkeypatch.setattr(OwnLinks, "explain_isolation", lambda *_: "unplugged")
    result = hasys("recover", "--standalone", *flags.split())
    assert (result.exit_code, "unplugged" in result.output, changes.called) == (1, True, False)
