"""Tests that the CLI prints Korean for users when it is selected, and never for scripts."""

import io
from pathlib import Path

import pytest

from hasys.api.server.agent_reports import MONITOR_STATES
from hasys.cli.commands.directory import _replica_rows
from hasys.cli.output_translation import is_korean_selected
from hasys.model import event_catalog
from hasys.model.cluster_view import OperationType, Role
from hasys.model.placement_records import NodeState, Phase, ResourceState
from hasys.util.i18n import korean_catalog
from hasys.v1 import api_pb2 as api
from tests.support.cli import degraded_cluster
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import SimulatedCluster


def test_every_state_phase_and_event_type_is_translated() -> None:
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
    untranslated = [str(word) for word in words if korean_catalog().translate(word) == word]
    assert untranslated == [], "add a label to hasys/locale/ko.po, then run 'make korean'"


def test_joining_is_translated_differently_for_a_replica_and_a_member() -> None:
    resource = api.ResourceView(name="files", copies=[api.CopyView(node="n2", state="Joining")])
    ((_, _, state, *_),) = _replica_rows("web", resource, str)
    assert state == "Resyncing"
    assert korean_catalog().translate(state) == "재동기화 중"
    assert korean_catalog().translate("Joining") == "참여 중"


def test_each_manifest_error_is_translated_separately(
    hasys: Run, korean_cluster: SimulatedCluster, tmp_path: Path
) -> None:
    manifest = tmp_path / "a.yaml"
    manifest.write_text("apiVersion: hasys/v1\nkind: Group\nmetadata: {name: web}\nspec:\n  mode: Miror\n  adress: x\n")
    lines = hasys("apply", "-f", str(manifest)).stderr.replace(f"{tmp_path}/", "").splitlines()
    assert lines[0] == "hasys: a.yaml:5: spec.mode: 'Miror': 알 수 없는 값입니다. 사용 가능: Mirror, Farm"
    assert lines[1].startswith("a.yaml:6: spec.adress: 알 수 없는 필드입니다")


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
        ({"LANG": "korean"}, True),
        ({"LANG": "kok_IN.UTF-8"}, False),  # This is Konkani.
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
def korean_cluster(store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> SimulatedCluster:
    monkeypatch.setenv("HASYS_LANG", "ko")
    degraded_cluster.load_into(store)
    return store


def test_human_readable_output_is_korean(hasys: Run, korean_cluster: SimulatedCluster) -> None:
    assert "이중화 안 됨: plant-a-server-01: 응답 없음, 연결 유지 신호 없음" in hasys("status", "-o", "wide").stdout
    assert "plant-a-server-01 노드가 꺼졌거나 연결되지 않습니다" in hasys("status").stdout
    assert "노드가 응답하지 않습니다: 연결 유지 신호 없음 (701ms)" in hasys("events").stdout
    assert "수동 절체" in hasys("events", "--history").stdout
    assert "노드에서 실패했습니다" in hasys("describe", "group", "web").stdout
    assert hasys("status", "mail").stderr == "hasys: 'mail' 그룹이 없습니다\n"
    korean_cluster.before_request = lambda request: request.ClearField("group")  # Then the client refuses.
    assert hasys("status", "mail").stderr == "hasys: Group/mail: 그런 그룹이 없습니다\n"


@pytest.mark.parametrize(
    "command", ["status -o json", "events -o json", "events --history -o json", "config get groups",
                "config get group web -o yaml",
                "config get groups -o wide", "config get groups -o name", "status -w"]
)  # fmt: skip
def test_machine_readable_output_stays_english(hasys: Run, korean_cluster: SimulatedCluster, command: str) -> None:
    korean_cluster.press_ctrl_c_after(3)
    output = hasys(*command.split()).stdout
    assert output
    assert output.isascii()
