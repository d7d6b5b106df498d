"""The choice of the snapshots from which lost groups come back."""

from datetime import UTC, datetime

import pytest

from hasys.features.backups.steps.bare_restore.selection import describe_doubts, list_lost_groups
from hasys.model.data_restore import Source
from hasys.model.errors import Refused
from hasys.model.snapshots import INTACT_LABEL, UNDO, Snapshot
from tests.support.messages import has_message, pattern


def build(history: str) -> list[Snapshot]:
    """``M`` is a mass change, ``G`` a gradual one, ``U`` precedes a restore, and ``c`` is from another cluster.

    ``R`` records that a restore has replaced the data at time 2.
    """
    fields = {
        ".": {},
        "M": {"mass_changes": ("/srv",)},
        "U": {"reason": UNDO},
        "G": {"mass_changes": ("/srv",), "labels": {INTACT_LABEL: "1"}},
        "R": {"labels": {"restored": "2"}},
        "c": {"owner": "copy"},
    }
    return [Snapshot(str(n), float(n), group="web", **fields[letter]) for n, letter in enumerate(history)]


@pytest.mark.parametrize(
    ("history", "code", "advised"),
    [
        ("..M", "bare_restore.mass_change", "1"),
        ("..M...", "bare_restore.mass_change", "1"),
        (".MMM.", "bare_restore.mass_change", "0"),
        ("....G.", "bare_restore.mass_change", "1"),
        (".MU..M", "bare_restore.mass_change", "4"),
        (".MU.", "bare_restore.mass_change", "0"),
        ("..c.c", "bare_restore.rival", "3"),
    ],
)
def test_doubt_names_the_better_backup(history: str, code: str, advised: str) -> None:
    snapshots = build(history)
    (doubt,) = describe_doubts(snapshots, snapshots[-1])
    assert has_message(doubt, code, id=advised)


@pytest.mark.parametrize("history", [".", "...", ".MUR", ".M.R.", ".Mcc", ".c.c."])
def test_no_doubt_after_a_restore_or_about_the_original(history: str) -> None:
    snapshots = build(history)
    assert describe_doubts(snapshots, snapshots[-1]) == []


def test_groups_of_several_clusters_must_be_named() -> None:
    snapshots = [Snapshot("1", 1.0, "a", "web"), Snapshot("2", 2.0, "b", "mail")]
    assert list_lost_groups(snapshots, ["mail"], None) == snapshots[:1] == list_lost_groups(snapshots, [], 1.0)
    with pytest.raises(Refused, match=pattern("bare_restore.several_clusters")):
        list_lost_groups(snapshots, [], None)


def test_times_read_as_in_a_restore_in_place() -> None:
    snapshots, time = build(".M"), f"{datetime.fromtimestamp(0, UTC).astimezone():%Y-%m-%d %H:%M:%S %Z}"
    assert has_message(Source().describe(None), "data_restore.backup", time=time)
    assert has_message(describe_doubts(snapshots, snapshots[-1])[0], "bare_restore.mass_change", time=time)
