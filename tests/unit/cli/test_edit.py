"""Tests for ``hasys config edit`` with the real API and store."""

import os
import stat
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import Result
from google.protobuf.message import Message

from hasys.api.schema.kinds import Ref, metadata
from hasys.model.errors import Unavailable
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import web_group, web_ip
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message

WEB = Ref("Group", "", "web")
Edit = Callable[[Callable[[str], str]], Result]


@pytest.fixture(autouse=True)
def drafts(store: SimulatedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Store the group web, and return the directory of the files that the editor opens."""
    store.put(web_group(), web_ip())
    (tmp_path / "drafts").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "drafts"))
    monkeypatch.delenv("VISUAL", raising=False)
    return tmp_path / "drafts"


@pytest.fixture
def edit(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> Edit:
    """Return a function that edits the group web, with a function in place of the editor."""

    def run(change: Callable[[str], str]) -> Result:
        monkeypatch.setattr(
            "hasys.cli.commands.edit.run_editor", lambda path: path.write_text(change(path.read_text()))
        )
        return hasys("config", "edit", "group", "web")

    return run


def _raise_priority(text: str) -> str:
    assert "priority: 100" in text
    return text.replace("priority: 100", "priority: 120")


def test_change_in_real_editor_is_applied_and_file_is_removed(
    hasys: Run, store: SimulatedCluster, drafts: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("EDITOR", "sed -i 's/priority: 100/priority: 120/'")
    result = hasys("config", "edit", "group/web")
    assert (result.exit_code, result.stdout) == (0, "Group/web configured\n")
    assert store.get("Group", "web").spec.nodes[0].priority == 120
    assert list(drafts.iterdir()) == []


@pytest.mark.parametrize(("editor", "status"), [("true", 0), ("truncate -s 0", 0), ("false", 1), ("/no/editor", 1)])
def test_nothing_is_applied_or_kept_without_a_change(
    hasys: Run, store: SimulatedCluster, drafts: Path, monkeypatch: pytest.MonkeyPatch, editor: str, status: int
) -> None:
    monkeypatch.setenv("EDITOR", editor)
    assert hasys("config", "edit", "group/web").exit_code == status
    assert (store.sent(api.ApplyRequest), list(drafts.iterdir())) == ([], [])


@pytest.mark.parametrize(("old", "new"), [("priority: 100", "priority: high"), ("name: web", "name: shop")])
def test_invalid_or_renamed_object_is_refused_and_private_file_is_kept(
    edit: Edit, store: SimulatedCluster, drafts: Path, old: str, new: str
) -> None:
    result = edit(lambda text: text.replace(old, new))
    (draft,) = drafts.iterdir()
    assert (result.exit_code, store.sent(api.ApplyRequest)) == (1, [])
    assert has_message(result.stderr, "cli_edit.file_kept", path=str(draft))
    assert new in draft.read_text()
    assert stat.S_IMODE(draft.stat().st_mode) == 0o600


@pytest.mark.parametrize("other_change", ["spec", "labels", "deleted", "recreated"])
def test_concurrent_change_is_not_overwritten(
    edit: Edit, store: SimulatedCluster, drafts: Path, other_change: str
) -> None:
    def change(text: str) -> str:
        group = web_group()
        match other_change:
            case "spec":
                group.spec.nodes[1].priority += 1
            case "labels":
                group.metadata.labels["team"] = "other"
            case "deleted" | "recreated":
                store.write({"delete": WEB.key(), "purge": True})
        if other_change != "deleted":
            store.put(pb.Group(metadata=group.metadata, spec=group.spec))
        return _raise_priority(text)

    result = edit(change)
    assert has_message(result.stderr, "cli_edit.conflict", ref="Group/web")
    assert (result.exit_code, store.sent(api.ApplyRequest), len(list(drafts.iterdir()))) == (1, [], 1)


@pytest.mark.parametrize(("reports", "status"), [(1, 0), (100, 1)])
def test_status_report_is_no_conflict_and_write_is_conditional(
    edit: Edit, store: SimulatedCluster, reports: int, status: int
) -> None:
    versions: list[int] = []

    def report_status() -> None:
        store.put(web_group(reason=f"report {len(versions)}"))
        versions.append(store.get("Group", "web").metadata.resource_version)

    def overtake_write(request: Message) -> None:
        if isinstance(request, api.ApplyRequest) and len(versions) <= reports:
            report_status()

    def change(text: str) -> str:
        report_status()
        return _raise_priority(text)

    store.before_request = overtake_write
    assert edit(change).exit_code == status
    assert [metadata(request.objects[0]).resource_version for request in store.sent(api.ApplyRequest)[:2]] == versions[
        :2
    ]
    assert store.get("Group", "web").spec.nodes[0].priority == (100 if status else 120)


def test_file_is_kept_if_write_fails(edit: Edit, store: SimulatedCluster, drafts: Path) -> None:
    store.fail_requests(Unavailable("no leader"), api.ApplyRequest)
    assert edit(_raise_priority).exit_code == 1
    assert "priority: 120" in next(drafts.iterdir()).read_text()


def test_editing_group_of_module_warns(edit: Edit, store: SimulatedCluster) -> None:
    group = web_group()
    group.spec.module.name = "nginx"
    store.put(group)
    assert has_message(edit(_raise_priority).stderr, "cli_edit.group_from_module", group="web")


@pytest.mark.parametrize(
    ("args", "status"), [("", 2), ("groups", 2), ("group web db", 2), ("group missing", 1), ("operation op1", 1)]
)
def test_editor_opens_only_for_one_writable_object(
    hasys: Run, store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, args: str, status: int
) -> None:
    opened: list[Path] = []
    store.put(pb.Operation(metadata=pb.Metadata(name="op1")))
    monkeypatch.setattr("hasys.cli.commands.edit.run_editor", opened.append)
    assert (hasys("config", "edit", *args.split()).exit_code, opened) == (status, [])


def _set_editor_script(monkeypatch: pytest.MonkeyPatch, path: Path, script: str) -> None:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    monkeypatch.setenv("EDITOR", str(path))


@pytest.mark.parametrize(
    ("editor", "code"),
    [
        ("", "cli_editor.none_installed"),
        (" ", "cli_editor.none_installed"),
        ("missing --wait", "cli_editor.cannot_start"),
        ("vi '", "cli_editor.cannot_start"),
        ("/bin/false", "cli_editor.failed"),
    ],
)
def test_unusable_editor_is_explained(
    hasys: Run, drafts: Path, monkeypatch: pytest.MonkeyPatch, editor: str, code: str
) -> None:
    monkeypatch.setenv("PATH", str(drafts))
    monkeypatch.setenv("EDITOR", editor)
    result = hasys("config", "edit", "group/web")
    assert (result.exit_code, list(drafts.iterdir())) == (1, [])
    assert has_message(result.stderr, code)


@pytest.mark.parametrize("editor", ["", "vi", "vi -n"])
def test_terminal_editor_is_not_started_without_a_terminal(
    hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, editor: str
) -> None:
    _set_editor_script(monkeypatch, tmp_path / "vi", "exit 0")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("EDITOR", editor)
    result = hasys("config", "edit", "group/web")
    assert result.exit_code == 1
    assert has_message(result.stderr, "cli_editor.no_terminal")


def test_editor_in_home_directory_is_found(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _set_editor_script(monkeypatch, tmp_path / "mine", "exit 0")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("EDITOR", "~/mine --wait")
    assert hasys("config", "edit", "group/web").exit_code == 0


@pytest.mark.parametrize(("limit", "hinted"), [(3600, True), (0, False)])
def test_editor_that_returns_at_once_gets_a_hint(
    hasys: Run, monkeypatch: pytest.MonkeyPatch, limit: int, hinted: bool
) -> None:
    monkeypatch.setattr("hasys.cli.commands.edit._IMMEDIATE_EXIT_SECONDS", limit)
    monkeypatch.setenv("EDITOR", "true")
    assert bool(has_message(hasys("config", "edit", "group/web").stderr, "cli_edit.editor_did_not_wait")) == hinted


@pytest.mark.parametrize(("ending", "status", "kept"), [("", 0, 0), ("kill -INT $$", 130, 1), ("exit 3", 1, 1)])
def test_editor_decides_what_ctrl_c_means(
    hasys: Run, drafts: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ending: str, status: int, kept: int
) -> None:
    """A terminal sends Ctrl-C to both processes. Editors such as ed and Emacs continue after it."""
    script = f"kill -INT {os.getpid()}; sed -i 's/priority: 100/priority: 120/' \"$1\"; {ending}"
    _set_editor_script(monkeypatch, tmp_path / "mine", script)
    assert (hasys("config", "edit", "group/web").exit_code, len(list(drafts.iterdir()))) == (status, kept)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp949"])
def test_file_saved_on_windows_is_applied(
    hasys: Run, store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, encoding: str
) -> None:
    def save(path: Path) -> None:
        path.write_text("# 우선순위 변경\n" + _raise_priority(path.read_text()), encoding, newline="\r\n")

    monkeypatch.setattr("hasys.cli.commands.edit.run_editor", save)
    assert hasys("config", "edit", "group/web").exit_code == 0
    assert store.get("Group", "web").spec.nodes[0].priority == 120
