"""Test that the checker detects a guard that deviates from the table of rights, even if no harm results."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from hasys.lease.group_hold_rules import RULES_BY_POLICY, ExpiryAction, HoldBasis, ProbeEffect, RenewalSource
from hasys.lease.holder import LeaseHolder
from tests.proofs import proves
from tests.sim.grants.arbiter import ArbiterSimulation, FastArbiterHolder
from tests.sim.grants.overrides import OverrideSimulation
from tests.sim.grants.simulation import Components, LeaseSimulation
from tests.sim.grants.world import Violation

pytestmark = proves("S1a")


def holder_with_rule(holder_class: type[LeaseHolder], right: HoldBasis, **changes: Any) -> Callable[..., LeaseHolder]:
    """Return a factory of lease holders whose table of rights differs in one rule."""

    def make(*args: Any, **kwargs: Any) -> LeaseHolder:
        holder = holder_class(*args, **kwargs)
        holder.rules = {**holder.rules, right: replace(holder.rules[right], **changes)}
        return holder

    return make


def run_seeds(simulation_class: type[LeaseSimulation], components: Components) -> None:
    for seed in range(60):
        simulation_class(seed, components).run()


@pytest.mark.parametrize(
    ("simulation_class", "make_holder", "message"),
    [
        (
            LeaseSimulation,
            holder_with_rule(LeaseHolder, HoldBasis.GRANT, on_expiry=ExpiryAction.BLOCK),
            "the grant of .* ended without a fence",
        ),
        (
            OverrideSimulation,
            holder_with_rule(LeaseHolder, HoldBasis.OVERRIDE, on_expiry=ExpiryAction.BLOCK),
            "the override of .* ended without a fence",
        ),
        (
            ArbiterSimulation,
            holder_with_rule(FastArbiterHolder, HoldBasis.TOKEN, extended_by=RenewalSource.GRANTS | RenewalSource.SELF),
            "a keep-alive extended the token",
        ),
        (
            ArbiterSimulation,
            holder_with_rule(FastArbiterHolder, HoldBasis.TAKEOVER, on_probe=ProbeEffect.REVOKE),
            "a probe ended the takeover",
        ),
    ],
)
def test_deviation_from_table_is_detected(
    simulation_class: type[LeaseSimulation], make_holder: Callable[..., LeaseHolder], message: str
) -> None:
    with pytest.raises(Violation, match=f"rights: {message}"):
        run_seeds(simulation_class, Components(holder=make_holder))


def test_every_policy_defines_a_rule_for_each_of_its_rights() -> None:
    assert {policy: {right.value for right in rules} for policy, rules in RULES_BY_POLICY.items()} == {
        "": {"grant", "override"},
        "safe": {"grant", "override", "token"},
        "alone-allowed": {"grant", "override", "token", "takeover"},
        "arbiter": {"grant", "override", "token", "takeover"},
        "gateway": {"grant", "override", "token", "takeover"},
    }
