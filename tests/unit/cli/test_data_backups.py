"""Test the offer of ``hasys protect``, and what the status says about backups."""

from __future__ import annotations

from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner

from hasys.cli.commands.protect import backup_offer
from hasys.cli.output.backup_lists import render_files
from hasys.cli.output.backup_summary import list_backup_problems, summarize_backups
from hasys.cli.output.printing import print_renderables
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


def test_a_mass_change_is_a_problem_until_a_restore() -> None:
    view = api.GroupBackupView(status={"backups": [{"mass_change": True}, {}]}, not_covered=["/var/cache/shop"])
    (problem,) = list_backup_problems(view, lambda _: "09:00")
    assert has_message(problem, "backup_summary.mass_change")
    view.status.backups.add(reason=UNDO)
    assert not list(list_backup_problems(view, str))
    assert has_message("\n".join(summarize_backups(view, str)), "data_backup.uncovered", names="/var/cache/shop")


def test_the_name_of_a_file_cannot_control_the_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    print_renderables(render_files(Snapshot("1", 0), [Entry("/srv/\x1b[2J", "file")]))
    assert r"/srv/\x1b[2J" in capsys.readouterr().out
