"""Tests that the Korean translation is complete, follows its own rules and is used only when it is selected."""

from __future__ import annotations

import io
import re
from collections.abc import Iterable, Iterator
from gettext import GNUTranslations

import pytest
from babel.messages.mofile import write_mo
from babel.messages.pofile import read_po

from hasys.api.server.agent_reports import MONITOR_STATES
from hasys.cli.language import is_korean_selected
from hasys.model import event_catalog
from hasys.model.cluster_view import OperationType, ResourceState, Role
from hasys.model.placement_records import NodeState, Phase
from hasys.util.i18n import CATALOG_PATH, Catalog, korean_catalog
from tests.support.cli import degraded_cluster
from tests.support.cli.fake_cluster import FakeCluster
from tests.support.cli.fixtures import Run
from tests.support.cli.source_messages import SourceMessage, find_error_messages, find_messages

FIX_HINT = "give it a Korean line in hasys/locale/ko.po, then 'make korean'"
ENGLISH_WORD = re.compile(
    r"(?<![-=\w'])(the|is|are|was|of|it|its|not|no|this|that|which|and|or|with|by|for|from|there|has|does|in|on|at|to)"
    r"(?![-\w'])"
)
"""Matches words that nearly every English sentence contains, unless they are part of a command or an option."""
MAX_UNTRANSLATED_ERRORS = 20
"""The number of new error messages that may await translation. Reasons, states and events must be translated."""
PLACEHOLDER = re.compile(r"\{(\w+)\}")
REASON_SOURCES = (
    "placement", "monitors", "reconciler", "resources", "store/leader/status.py", "store/leader/preconditions.py",
    "guard/core.py", "guard/two_node_takeover.py", "guard/shared_disk_release.py",
    "guard/fence.py", "guard/crash_log.py",
    "guard/watchdog.py", "node/doctor/host_checks.py", "cli/commands/doctor.py", "resources/postgresql/driver.py",
)  # fmt: skip
"""The source files and directories whose messages explain a state."""
ERROR_SOURCES = (
    "cli", "node", "workflows", "api", "store", "guard", "lease", "model", "reconciler", "monitors", "resources",
    "resources/postgresql/driver.py", "config",
)  # fmt: skip
"""The source files and directories whose errors the command line prints."""
VALIDATION_SOURCES = tuple(
    f"api/schema/{name}.py"
    for name in (
        "validation", "group_dependencies", "field_rules", "string_formats", "manifest", "monitor_rules",
        "post_apply_state", "user_roles",
    )
)  # fmt: skip
"""The source files whose messages describe an invalid manifest."""
UNCHECKED_SOURCES = ("api/join", "node/health", "node/telemetry", "resources/postgresql")
"""The subpackages of those sources that are not checked for a translation, except for the files named above."""
IGNORED_FRAGMENTS = (
    " and {it} more", " and stays so: {error}", " in {overriding}", " on {node}",
    "{finding} and stays: {blocker}: unmount it",
    "{names} {stay} on {node}, no other node can take {them}: {obstacles}; {move} when one can", "blocked by ",
    "this node", "{join} has {device}", "the list of processes", "{executor} with {agent}: {reason}",
    "last known objects not kept", "a report did not leave", "0+0 records in",
    "the check of a file", "{protocol} {port} of {ip_address}",
)  # fmt: skip
"""Fragments that are translated as part of a whole sentence, or that appear in no message."""


@pytest.fixture(scope="module")
def korean() -> Catalog:
    return korean_catalog()


def _read_translations() -> dict[str, str]:
    with CATALOG_PATH.with_suffix(".po").open("rb") as file:
        return {str(m.id): str(m.string) for m in read_po(file, locale="ko") if m.id}


def _untranslated(messages: Iterable[SourceMessage], korean: Catalog) -> Iterator[str]:
    for location, text in messages:
        stripped = re.sub(r"(?<=[\w)])\{\w+\}", "", text)  # Drop optional suffixes.
        sample = PLACEHOLDER.sub("n1", stripped).removeprefix("; ").removeprefix(": ")
        if text not in IGNORED_FRAGMENTS and "\n" not in text and ENGLISH_WORD.search(korean.translate(sample)):
            yield f"{location}: {text!r}"


def test_every_state_phase_and_event_type_is_translated(korean: Catalog) -> None:
    words = [
        *Phase,
        *NodeState,
        *ResourceState,
        *Role,
        *OperationType,
        *event_catalog.Severity,
        *MONITOR_STATES,
        *event_catalog.CATALOG,
    ]
    assert [str(word) for word in words if korean.translate(word) == word] == [], FIX_HINT


def test_every_event_message_is_translated(korean: Catalog) -> None:
    messages = [SourceMessage(row.name, row.template) for row in event_catalog.CATALOG.values()]
    assert list(_untranslated(messages, korean)) == [], FIX_HINT


def test_every_reason_is_translated(korean: Catalog) -> None:
    reasons = find_messages(*REASON_SOURCES, exclude=UNCHECKED_SOURCES)
    assert list(_untranslated(reasons, korean)) == [], FIX_HINT


def test_web_manager_errors_are_translated(korean: Catalog) -> None:
    assert list(_untranslated(find_error_messages("manager"), korean)) == []


def test_errors_are_translated(korean: Catalog) -> None:
    errors = [
        *find_error_messages(*ERROR_SOURCES, exclude=UNCHECKED_SOURCES),
        *find_messages(*VALIDATION_SOURCES, "api/schema/kinds"),
    ]
    missing = list(_untranslated(errors, korean))
    assert len(missing) <= MAX_UNTRANSLATED_ERRORS, f"{missing}: {FIX_HINT}"


def test_compiled_catalog_matches_its_source() -> None:
    with CATALOG_PATH.with_suffix(".po").open("rb") as file:
        fresh = io.BytesIO()
        write_mo(fresh, read_po(file, locale="ko"))
    fresh.seek(0)
    with CATALOG_PATH.open("rb") as file:
        assert GNUTranslations(file)._catalog == GNUTranslations(fresh)._catalog, "run 'make korean'"  # type: ignore[attr-defined]


def test_translation_has_same_placeholders_as_original() -> None:
    assert [
        text
        for text, translation in _read_translations().items()
        if {*PLACEHOLDER.findall(text)} != {*PLACEHOLDER.findall(translation)}
    ] == []


def test_no_particle_depends_on_ending_of_placeholder() -> None:
    depends = re.compile(r"\}\)?(은|는|이|가|을|를|과|와|으로|로|이고|이나)(?=[\s.,(]|$)|\((를|가|는|와|으)\)")
    assert [translation for translation in _read_translations().values() if depends.search(translation)] == []


def test_every_character_is_encodable_in_euc_kr() -> None:
    assert [
        translation
        for translation in _read_translations().values()
        if translation.encode("euc_kr", "replace") != translation.encode("cp949")
    ] == []


def test_each_manifest_error_is_translated_separately(korean: Catalog) -> None:
    faults = "a.yaml:3: spec.mode: 'Miror' is unknown: use one of Mirror, Farm\na.yaml:9: spec.adress: unknown field"
    assert korean.translate(faults).splitlines() == [
        "a.yaml:3: spec.mode: 'Miror': 알 수 없는 값입니다. 사용 가능: Mirror, Farm",
        "a.yaml:9: spec.adress: 없는 항목입니다",
    ]


def test_names_and_program_output_are_not_translated(korean: Catalog) -> None:
    printed = "startup failed; it is paused: no such object"
    translation = korean.translate(
        f"web failed: web-app failed on n1: exit status 1: {printed}; no other node is better"
    )
    assert translation == (
        "web 그룹이 실패했습니다: web-app 리소스가 n1 노드에서 실패했습니다: "
        f"종료 코드 1: {printed}; 더 나은 다른 노드가 없습니다"
    )  # fmt: skip


class _FakeStream(io.StringIO):
    def __init__(self, encoding: str = "utf-8", *, terminal: bool = True) -> None:
        super().__init__()
        self._encoding, self._terminal = encoding, terminal

    @property
    def encoding(self) -> str:  # type: ignore[override]
        return self._encoding

    def isatty(self) -> bool:
        return self._terminal


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({}, False),
        ({"LANG": "ko_KR.UTF-8"}, True),
        ({"LANG": "ko_KR.UTF-8", "LC_MESSAGES": "en_US.UTF-8"}, False),
        ({"LANG": "en_US.UTF-8", "LC_MESSAGES": "ko_KR.UTF-8"}, True),
        ({"LC_MESSAGES": "ko_KR.UTF-8", "LC_ALL": "C.UTF-8"}, False),
        ({"LANG": "ko_KR.eucKR", "LC_ALL": ""}, True),
        ({"LC_ALL": "ko_KR.UTF-8", "HASYS_LANG": "en"}, False),
        ({"LC_ALL": "C", "HASYS_LANG": "ko"}, True),
    ],
)
def test_locale_selects_language_and_hasys_lang_overrides_it(environment: dict[str, str], expected: bool) -> None:
    assert is_korean_selected(_FakeStream(), environment) is expected


def test_non_terminal_output_is_english_unless_korean_is_requested() -> None:
    assert not is_korean_selected(_FakeStream(terminal=False), {"LANG": "ko_KR.UTF-8"})
    assert is_korean_selected(_FakeStream(terminal=False), {"LANG": "ko_KR.UTF-8", "HASYS_LANG": "ko"})


def test_terminal_without_hangul_gets_english() -> None:
    for encoding, expected in (("euc_kr", True), ("cp949", True), ("ascii", False), ("latin-1", False)):
        assert is_korean_selected(_FakeStream(encoding), {"HASYS_LANG": "ko"}) is expected


@pytest.fixture
def korean_cluster(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    monkeypatch.setenv("HASYS_LANG", "ko")
    cluster.view = degraded_cluster.view()
    cluster.put(*degraded_cluster.failover_events(), *degraded_cluster.operations(), degraded_cluster.failed_group())
    return cluster


def test_human_readable_output_is_korean(hasys: Run, korean_cluster: FakeCluster) -> None:
    assert "이중화 안 됨: plant-a-server-01: 응답 없음, 하트비트 없음" in hasys("status").stdout
    assert "노드가 응답하지 않습니다: 하트비트 없음 (701ms)" in hasys("events").stdout
    assert "수동 절체" in hasys("history").stdout
    assert "노드에서 실패했습니다" in hasys("describe", "group", "web").stdout
    assert hasys("status", "mail").stderr == "hasys: Group/mail: 그런 그룹이 없습니다\n"


@pytest.mark.parametrize(
    "command", ["status -o json", "events -o json", "history -o json", "get groups", "get group web -o yaml",
                "get groups -o wide", "get groups -o name", "status -w"]
)  # fmt: skip
def test_machine_readable_output_stays_english(hasys: Run, korean_cluster: FakeCluster, command: str) -> None:
    assert hasys(*command.split()).stdout.isascii()


def test_catalog_is_packaged() -> None:
    settings = (CATALOG_PATH.parents[2] / "pyproject.toml").read_text()
    assert f"locale/{CATALOG_PATH.name}" in settings
