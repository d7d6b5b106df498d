"""The journals and markers of commands that can be interrupted."""

from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from hasys.api.server.task_directory import TaskDirectory
from hasys.config import Member, replacement_request
from hasys.config.replacement_request import Replacement
from hasys.config.state import records
from hasys.config.state.rolling_plan import PlanFile, RollingPlan
from hasys.features.backups.steps.kit import contents
from hasys.features.protect.steps.preparation.journal import Journal, Move, Unfinished
from hasys.features.protect.steps.services.generated import unit_files
from hasys.features.protect.steps.services.step_command import Handback, read_handback
from hasys.node.membership import invitations, join
from hasys.node.recovery import unfinished_restore
from hasys.node.standalone import mode
from hasys.node.volumes import data_import, tree_copy
from hasys.util import dataclass_json
from hasys.v1 import api_pb2
from tests.integration.damage.places import node_config
from tests.support.damage import Outcome, Specimen, StoredFile, is_refused, outcomes, record_files

_PREPARATION, _HANDBACK = "data/preparation/journal.json", "unprotect/web.json"


def _request_replacement(root: Path, version: int) -> None:
    Replacement(Member("n2", "Voter", (f"192.0.2.{version}",), 1, 2, 3), 4).write(node_config(root))


def _read_replacement(root: Path) -> Replacement | None:
    with patch.object(replacement_request, "read_key_generation", lambda certificate: 4):
        return Replacement.read(node_config(root))


def _record_restore(root: Path, version: int) -> None:
    with unfinished_restore.record_restore(node_config(root), f"hasys cluster restore /root/{version}.backup"):
        pass


def _origin(root: Path, version: int = 0) -> object:
    with patch.object(unit_files, "ORIGIN_DIR", root / "generated-units"):
        if version:
            unit_files.save_origin("app.service", unit_files.Origin(process=(version, 7)))
        return unit_files.read_origin("app.service")


def _prepare_join_marker(root: Path) -> Specimen:
    join.JoinMarker("token", "client", confirmed=False).write(root)
    older = (root / join.MARKER_FILE).read_bytes()
    join.JoinMarker("token", "client", confirmed=True).write(root)
    (root / "data").mkdir()

    def read() -> Outcome:
        assert not join._is_from_unfinished_attempt(root), "the next join would replace the member's directory"
        return Outcome.UNAFFECTED

    return Specimen(root / join.MARKER_FILE, older, read)


def _prepare_copy_journal(root: Path) -> Specimen:
    source, target, versions = root / "source", root / "target", []
    source.mkdir()
    target.mkdir()
    (source / "file").write_bytes(content := bytes(range(1, 250)))

    def copy(*, is_paused: bool) -> int:
        with patch.object(tree_copy, "CHUNK_BYTES", 64), patch.object(tree_copy.TreeCopy, "_sync"):
            part = tree_copy.TreeCopy(source, target)
            part.survey()
            resumed = part.done
            part.run(lambda: is_paused)
        return resumed

    for _ in range(2):
        copy(is_paused=True)
        versions.append((target / tree_copy.JOURNAL_NAME).read_bytes())

    def read() -> Outcome:
        resumed = copy(is_paused=False)
        assert (target / "file").read_bytes() == content
        return Outcome.UNAFFECTED if resumed == 128 else Outcome.REDONE

    return Specimen(target / tree_copy.JOURNAL_NAME, versions[0], read)


def _prepare_copy_marker(root: Path) -> Specimen:
    """Interrupt the commit of a copy onto a volume, after it has moved one of two files."""
    source, volume = root / "source", root / "volume"
    for directory in (source, volume, volume / data_import.STAGING_DIRECTORY):
        directory.mkdir()
    for file in (source / "a", source / "b", volume / data_import.STAGING_DIRECTORY / "a"):
        file.touch()
    with patch.object(data_import.volumes_host, "run", side_effect=InterruptedError), suppress(InterruptedError):
        data_import.commit_copy(volume)
    (volume / data_import.STAGING_DIRECTORY / "b").touch()
    marker = volume / data_import.COPY_MARKER

    def start_again() -> None:
        assert data_import._prepare_staging(volume, str(source)), "the service would start with half of its files"

    return Specimen(marker, None, lambda: Outcome.REFUSED if is_refused(start_again, marker) else Outcome.UNAFFECTED)


def _prepare_kit_record(root: Path) -> Specimen:
    """The archive was made from a damaged file, which has been repaired since."""
    package: Any = SimpleNamespace(name="app")

    def make_archives(names: list[str], scratch: Path) -> list[Path]:
        made.extend(names)
        (scratch / "app.deb").touch()
        return [scratch / "app.deb"]

    def update(*deviations: str) -> None:
        with patch.multiple(contents, provide_archives=make_archives, archive_name=lambda _: "app.deb"):
            assert not list(contents.update_packages(root, [package], {"app": deviations}))

    def read() -> Outcome:
        made.clear()
        update()
        assert made == ["app"]
        return Outcome.UNAFFECTED

    made: list[str] = []
    update("/usr/bin/app")
    return Specimen(root / contents._DEVIATIONS, None, read)


FILES = [
    *record_files(
        "data/unfinished-restore",
        ("node/recovery/unfinished_restore.py:record_restore",),
        _record_restore,
        lambda root: unfinished_restore.read_remedy(node_config(root)),
        Outcome.DROPPED,
    ),
    *record_files(
        "generated-units/app.service",
        ("features/protect/steps/services/generated/unit_files.py:save_origin",),
        _origin,
        _origin,
    ),
    *record_files(
        "data/tasks/1/task",
        ("api/server/task_directory.py:create", "api/server/task_directory.py:write"),
        lambda root, version: TaskDirectory(root / "data/tasks/1").write(api_pb2.Task(id="1", exit_status=version)),
        lambda root: TaskDirectory(root / "data/tasks/1").read(),
    ),
    StoredFile("n1/joined", ("node/membership/join.py:write",), _prepare_join_marker, outcomes(Outcome.UNAFFECTED)),
    StoredFile(
        "volume/.hasys-copied", ("node/volumes/tree_copy.py:save",), _prepare_copy_journal, outcomes(Outcome.REDONE)
    ),
    StoredFile(
        "volume/.hasys-copying",
        ("node/volumes/data_import.py:commit_copy",),
        _prepare_copy_marker,
        outcomes(Outcome.REFUSED),
    ),
    StoredFile(
        "kit/deviations",
        ("features/backups/steps/kit/contents.py:update_packages",),
        _prepare_kit_record,
        outcomes(Outcome.UNAFFECTED),
    ),
    *record_files(
        "data/peer-replacement",
        ("config/replacement_request.py:write",),
        _request_replacement,
        _read_replacement,
        Outcome.DROPPED,
    ),
    *record_files(
        "n1/standalone",
        ("node/standalone/mode.py:enter", "node/standalone/mode.py:leave"),
        lambda root, n: records.write(root / "n1/standalone", dataclass_json.encode(mode.Record(is_prepared=n == 2))),
        lambda root: mode.read_record(node_config(root / "n1")),
        Outcome.REFUSED,
    ),
    *record_files(
        "client/rolling.json",
        ("config/state/rolling_plan.py:save",),
        lambda root, version: PlanFile(root / "client").save(RollingPlan(("true",), False, (f"n{version}",))),
        lambda root: PlanFile(root / "client").load(),
        Outcome.DROPPED,
    ),
    *record_files(
        _PREPARATION,
        ("features/protect/steps/preparation/journal.py:save",),
        lambda root, version: Journal(root / _PREPARATION).save(Unfinished((Move("user", "app", 900, version),))),
        lambda root: Journal(root / _PREPARATION).state,
    ),
    *record_files(
        _HANDBACK,
        ("features/protect/steps/services/step_command.py:get_handlers",),
        lambda root, n: records.write(root / _HANDBACK, dataclass_json.encode(Handback("web", f"n{n}", (), ()))),
        lambda root: read_handback(root / _HANDBACK),
        Outcome.REFUSED,
    ),
    *record_files(
        "shop/invitations.json",
        ("node/membership/invitations.py:write",),
        lambda root, port: invitations.write(root / "shop", invitations.InvitationList(port)),
        lambda root: invitations.read(root / "shop"),
        Outcome.DROPPED,
    ),
]
