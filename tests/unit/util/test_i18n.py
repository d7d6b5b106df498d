"""Tests that a message is translated by its code, whatever its English wording is."""

from hasys.model.coded_messages import encode_codes, join_texts, msg, program_output, restore_codes
from hasys.util.i18n import Catalog, korean_catalog

CATALOG = Catalog(
    {
        "test.lost\x04node {node} is lost": "{node} 노드 응답 없음",
        "test.failed\x04{count} group{en_s} failed: {cause}": "그룹 {count}개 실패: {cause}",
        "test.exit\x04exit status {status}: {output}": "종료 코드 {status}: {output}",
        "test.state\x04{name} is {state}": "{name}: {state}",
        "Running": "실행 중",
        "paused": "일시 중지",
    }
)


def test_wording_of_another_version_is_translated_by_its_code():
    assert CATALOG.translate(msg("test.lost", "lost contact with {node}", node="n1")) == "n1 노드 응답 없음"


def test_user_of_a_web_manager_is_named_in_korean():
    def translate(actor):
        return korean_catalog().translate(msg("placement.cancelled_by", "cancelled by {actor}", actor=actor))

    assert translate("kim via office").endswith(": kim(office 경유)")
    assert translate("admin").endswith(": admin")


def test_nested_and_joined_messages_are_translated():
    lost = [msg("test.lost", "node {node} is lost", node=node) for node in ("n1", "n2")]
    text = msg("test.failed", "{count} group{en_s} failed: {cause}", count=2, en_s="s", cause=join_texts("; ", lost))
    assert CATALOG.translate(text) == "그룹 2개 실패: n1 노드 응답 없음; n2 노드 응답 없음"


def test_appended_program_output_is_not_mistaken_for_a_label():
    text = msg("test.lost", "node {node} is lost", node="n1") + ": " + program_output("Running")
    assert CATALOG.translate(text) == "n1 노드 응답 없음: Running"
    assert CATALOG.translate(restore_codes("".join(text), encode_codes(text))) == "n1 노드 응답 없음: Running"


def test_name_that_equals_a_message_of_one_word_is_not_translated():
    catalog = Catalog({"test.data\x04data": "데이터"})
    assert catalog.translate("data") == "data"
    assert catalog.translate(msg("test.data", "data")) == "데이터"


def test_names_and_program_output_are_not_translated():
    printed = msg("test.exit", "exit status {status}: {output}", status=1, output="node {x} is lost")
    assert CATALOG.translate(printed) == "종료 코드 1: node {x} is lost"
    named = msg("test.state", "{name} is {state}", name="Running", state="Running")
    assert CATALOG.translate(named) == "Running: 실행 중"
    assert CATALOG.translate(join_texts(": ", ["paused", named])) == "paused: Running: 실행 중"


def test_unknown_code_or_missing_argument_stays_english():
    lost = msg("test.lost", "node {node} is lost", node="n1")
    assert (
        CATALOG.translate(msg("test.newer", "moved because {cause}", cause=lost)) == "moved because n1 노드 응답 없음"
    )
    assert CATALOG.translate(msg("test.lost", "member {member} is lost", member="n1")) == "member n1 is lost"


def test_current_message_without_its_code_is_translated():
    assert CATALOG.translate("node n1 is lost") == "n1 노드 응답 없음"


def test_nested_messages_without_codes_are_translated():
    printed = "startup failed; it is paused: no such object"
    ending = "no other node is left to try, retrying with backoff"
    stored = f"web-app failed on n1: exit status 1: {printed}; {ending}"
    assert korean_catalog().translate(stored) == (
        f"web-app 리소스가 n1 노드에서 실패했습니다: 종료 코드 1: {printed}; "
        "시도할 다른 노드가 없어 간격을 늘려 가며 다시 시도합니다"
    )
