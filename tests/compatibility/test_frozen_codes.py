"""Check that the translation codes from which 0.4.0 and the fallbacks in hasys/model/compat.py decide still exist."""

from collections.abc import Callable

import pytest

from hasys.model import compat
from hasys.model.coded_messages import CodedText, concat
from hasys.model.message_codes import NO_REASON, Code, Reason
from tests.support.messages import pattern


def message(code: str, **arguments: str) -> str:
    assert pattern(code, **arguments), "the catalog has this code with these arguments"
    return concat("n2: ", CodedText(code, [("", "because "), *arguments.items()]))


@pytest.mark.parametrize("code", compat._REASONS_BY_CODE)
def test_reason_of_an_older_leader_is_derived_with_its_nodes(code: str) -> None:
    kind, argument = compat._REASONS_BY_CODE[code]
    nodes = {"": (), "node": ("n1",), "names": ("n1", "w")}[argument]
    text = message(code, **({argument: ", ".join(nodes)} if argument else {}))
    assert compat.derive_reason(text) == Reason(kind, nodes)
    assert compat.derive_reason(str.__str__(text)) == NO_REASON


@pytest.mark.parametrize(
    ("parse", "code", "arguments", "expected"),
    [
        (compat.parse_refused_loss, "placement.needs_accept_loss", {"reason": "behind"}, "behind"),
        (compat.parse_predicted_loss, "placement.prediction_asynchronous", {}, "because "),
        (compat.parse_held_flag, "promotable.held_for_quarantine", {}, True),
        (compat.parse_incomplete_flag, "postgresql.data_incomplete", {}, True),
        (compat.parse_moving_flag, "placement.already_moving", {}, True),
        (compat.parse_moving_flag, "placement.already_stopping", {}, True),
        (compat.parse_path_missing_flag, "directory_replica.path_missing", {}, True),
        (compat.is_restricted_to_other_nodes, "resource.only_on_nodes", {}, True),
        (compat.is_data_unsuitable, "api.removal_endangers_replica", {}, True),
        (compat.parse_step_error_code, "node_call.reply_too_large", {}, Code.REPLY_LOST),
        (compat.parse_step_error_code, "node_call.reply_needs_upgrade", {}, Code.REPLY_LOST),
        (compat.parse_step_error_code, "postgresql_restore.target_not_reached", {}, Code.TARGET_NOT_REACHED),
    ],
)
def test_field_of_an_older_version_is_derived(
    parse: Callable[[str], object], code: str, arguments: dict[str, str], expected: object
) -> None:
    assert parse(message(code, **arguments)) == expected
    assert not parse(message("placement.unassigned"))
