"""Test the offer of ``hasys protect``, and what the status says about backups."""

from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner

from hasys.api.schema.group_backups import label_restore, list_recent_changes
from hasys.cli.output.printing import print_renderables
from hasys.features.backups.commands import backup_offer
from hasys.features.backups.commands.backup_lists import render_files, repository_json
from hasys.features.backups.status import list_backup_problems, summarize_backups
from hasys.features.backups.steps.bare_restore.selection import describe_doubts
from hasys.model.errors import Refused
from hasys.model.snapshots import UNDO, Entry, Snapshot
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message


@pytest.mark.parametrize(
    ("may_ask", "answers", "repositories"),
    [(False, "/a\n", []), (True, "\n", []), (True, "", []), (True, "y\n/mnt//backup/\n", ["/mnt/backup"])],
)
def test_the_offer_never_makes_protect_fail(monkeypatch, may_ask: bool, answers: str, repositories: list[str]) -> None:
    monkeypatch.setattr(backup_offer, "is_interactive", lambda: True)
    monkeypatch.setattr(backup_offer, "set_up", set_up := Mock(side_effect=Refused("unreachable")))

    @click.command()
    def protect() -> None:
        backup_offer.offer_backups("shop", [pb.Object(replicated_directory={})], may_ask=may_ask)

    result = CliRunner().invoke(protect, input=answers)
    assert (result.exit_code, bool(result.stdout)) == (0, may_ask)
    assert has_message(result.stderr, "data_backup.not_set_up", group="shop")
    assert [call.args[1].repository for call in set_up.call_args_list] == repositories


def build_history(marks: str) -> tuple[list[Snapshot], pb.Group]:
    """Each character is the backup of one day: ``!`` has a mass change, and ``u`` precedes a restore."""
    snapshots, group = [], pb.Group()
    for day, mark in enumerate(marks):
        time, reason, is_change = day * 86400, UNDO if mark == "u" else "", mark == "!"
        labels = label_restore(group)
        snapshots.append(Snapshot(str(day), time, reason=reason, mass_changes=("/srv",) * is_change, labels=labels))
        group.status.backup.backups.add(id=str(day), time={"seconds": time}, reason=reason, mass_change=is_change)
        if reason == UNDO:
            group.status.restore.phase, group.status.restore.undo_time.seconds = "Restored", time
    return snapshots, group


@pytest.mark.parametrize(
    ("marks", "recent"),
    [("..", ""), (".!.......", "1"), (".!........", ""), (".!.!!.", "34"), (".!u", "1"), (".!u.", "")],
)
def test_the_status_the_listing_and_a_restore_agree_about_a_mass_change(marks: str, recent: str) -> None:
    snapshots, group = build_history(marks)
    assert list_recent_changes(group) == repository_json("/backup", snapshots)["recentChanges"] == list(recent)
    assert bool(describe_doubts(snapshots, snapshots[-1])) == bool(recent)


@pytest.mark.parametrize(
    ("phase", "to_day", "on_day", "is_problem"),
    [("Restored", 0, 3, False), ("Failed", 0, 3, True), ("Restored", 2, 3, True), ("Restored", 0, 1, True)],
)
def test_a_mass_change_is_a_problem_until_a_restore(phase: str, to_day: int, on_day: int, is_problem: bool) -> None:
    _, group = build_history("..!")
    restore = group.status.restore
    restore.phase, restore.time.seconds, restore.updated.seconds = phase, to_day * 86400, on_day * 86400
    view = api.GroupBackupView(status=group.status.backup, recent_changes=list_recent_changes(group))
    problems = "\n".join(list_backup_problems(view, lambda _: "09:00"))
    assert has_message(problems, "backup_summary.mass_change") == is_problem


def test_a_cancelled_restore_ends_no_mass_change() -> None:
    _, group = build_history(".!u.")
    group.status.restore.ClearField("undo_time")
    assert list_recent_changes(group) == ["1"]


def test_backups_do_not_record_a_restore_that_was_given_up() -> None:
    _, group = build_history(".!u")
    group.status.restore.phase = "Cancelled"
    assert label_restore(group) == {}


def test_the_mass_change_of_a_lost_cluster_is_history() -> None:
    _, group = build_history(".!")
    for backup in group.status.backup.backups:
        backup.inherited = True
    assert list_recent_changes(group) == []


def test_uncovered_data_is_named_but_is_no_problem() -> None:
    view = api.GroupBackupView(not_covered=["/var/cache/shop"])
    assert not list(list_backup_problems(view, str))
    assert has_message("\n".join(summarize_backups(view, str)), "data_backup.uncovered", names="/var/cache/shop")


def test_the_name_of_a_file_cannot_control_the_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    print_renderables(render_files(Snapshot("1", 0), [Entry("/srv/\x1b[2J", "file")]))
    assert r"/srv/\x1b[2J" in capsys.readouterr().out
