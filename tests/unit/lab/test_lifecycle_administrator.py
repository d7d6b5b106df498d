"""Test how the administrator of the life-cycle test reads hasys, and the rule that it applies."""

import math
from datetime import UTC, datetime

import pytest

from tests.e2e.randomized.lifecycle.advice import (
    Command,
    PowerOn,
    find_advice,
    find_chosen_node,
    find_loss_dates,
    find_presumed_off,
)
from tests.e2e.randomized.lifecycle.ledger import Consent, Ledger
from tests.support.messages import english

MEMBERS = ("n1", "n2", "w")
WRITES = {1: 10.0, 2: 20.0, 3: 30.0}


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (english("headline.repair", names="n2, w"), [PowerOn(("n2", "w"))]),
        (english("headline.reconnect", names="n2"), [PowerOn(("n2",))]),
        (english("headline.start", node="n1", names="db", seconds=3), []),
        (english("overview.policy_safe"), []),
        (english("headline.recover_on", node="n2"), [Command(("recover",), "n2")]),
        (english("headline.recover_group", group="db"), [Command(("recover", "db"))]),
        (
            english("recover.choose_side", command="hasys recover", first="n1", second="n2"),
            [Command(("recover", "--to", "n1")), Command(("recover", "--to", "n2"))],
        ),
        ("unreachable from n2; if it is lost for good, run 'hasys node replace n1 n1' on n2", []),
        (english("cli_quarantine.put_back", group="db", id="ID"), []),
    ],
)
def test_advice_is_found_in_the_messages_of_hasys(output: str, expected: list[object]) -> None:
    assert find_advice(output, MEMBERS) == expected


def test_machines_to_check_are_found() -> None:
    assert find_presumed_off(english("recover.nodes_off", names="n1, w"), MEMBERS) == ["n1", "w"]


def test_only_a_dated_warning_about_the_group_announces_a_loss() -> None:
    dated = "WARNING: db: what clients saved after 2030-01-31 14:05:30 UTC WILL BE LOST."
    assert find_loss_dates(dated, "db") == [datetime(2030, 1, 31, 14, 5, 30, tzinfo=UTC).timestamp()]
    assert not find_loss_dates(dated, "shop")
    assert not find_loss_dates(f"{dated}\nWARNING: shop: whatever clients saved WILL BE LOST.", "shop")
    assert not find_loss_dates("WARNING: db: whatever clients saved WILL BE LOST.", "db")
    assert not find_loss_dates(f"db has the data of 2030-01-31 14:05:30\n{english('recover.no_loss')}", "db")


def test_consent_covers_only_the_writes_after_its_date() -> None:
    ledger = Ledger([Consent(25.0, 40.0)])
    assert ledger.audit(WRITES, {1}, 50.0, may_owe=False) == [2]


def test_choice_gives_up_no_write_of_the_chosen_side() -> None:
    ledger = Ledger([Consent(-math.inf, 40.0, kept={1, 2})])
    assert ledger.audit(WRITES, {1}, 50.0, may_owe=False) == [2]


@pytest.mark.parametrize(("command", "node"), [("recover --to n2", "n2"), ("site yield n2", "n1"), ("recover", "")])
def test_chosen_side_is_found_in_the_command(command: str, node: str) -> None:
    assert find_chosen_node(command.split(), MEMBERS[:2]) == node


def test_consent_covers_neither_later_writes_nor_those_that_have_returned() -> None:
    ledger = Ledger([Consent(15.0, 40.0)])
    assert not ledger.audit(WRITES, {1}, 50.0, may_owe=False)
    assert not ledger.audit({**WRITES, 4: 60.0}, {1, 2, 3, 4}, 70.0, may_owe=False)
    assert ledger.audit({**WRITES, 4: 60.0}, {1}, 80.0, may_owe=False) == [2, 3, 4]


@pytest.mark.parametrize(("consents", "lost"), [([], [3]), ([Consent(0, 45)], [3]), ([Consent(-math.inf, 70)], [])])
def test_owed_writes_must_return_or_be_given_up_afterwards(consents: list[Consent], lost: list[int]) -> None:
    ledger = Ledger()
    assert not ledger.audit(WRITES, {1}, 50.0, may_owe=True)
    assert not ledger.audit(WRITES, {1, 2}, 60.0, may_owe=False)
    ledger.consents += consents
    assert ledger.settle() == lost
