"""Tests that the manager turns a chain of nested reasons into Korean sentences."""

from hasys.manager.translation import translate_text
from hasys.model.coded_messages import msg


def _lost(reason: str) -> str:
    return msg("placement.node_lost", "{node} is lost: {reason}", node="n1", reason=reason)


def test_nested_reasons_become_sentences() -> None:
    lost = _lost(msg("node_condition.no_keep_alive", "no keep-alive"))
    text = msg(
        "placement.no_failover_target", "{cause}; no other node can take the group: {reason}", cause=lost, reason="n2"
    )
    assert (
        translate_text(text, "ko")
        == "n1 노드가 응답하지 않습니다. 연결 유지 신호 없음. 받을 수 있는 다른 노드가 없습니다: n2"
    )
    assert translate_text(text, "en") == text
