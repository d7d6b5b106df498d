"""Test the life cycle of a pair under the policy ``gateway`` on machines with systemd and only one network."""

import json
import sys
import time

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, group_of
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.support.lab import booted
from tests.support.lab.environment import GROUP, VIP, pause
from tests.support.lab.instrumented import Lab
from tests.support.lab.joining import JOIN_COMMAND_PATTERN, hasys
from tests.support.lab.router import GATEWAY_OPTIONS, Router
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

RESTART_GUARD = (
    "import sys; from hasys.node.installation import upgrade_restart as upgrade; "
    "upgrade.restart_role(upgrade.load(sys.argv[1]), 'guard')"
)
TTL_SECONDS = 3.0
"""The lease that the manual advises for an upgrade on slow machines."""


def wait_redundant(machine: Machine) -> None:
    def is_redundant() -> object:
        return group_of(json.loads(hasys(machine, "status", "-o", "json")), GROUP)["redundant"]

    until(is_redundant, 60, "the group to be redundant", every=0.5)


def test_pair_forms_survives_upgrade_of_guards_and_fails_over(lab: Lab) -> None:
    Router(lab)
    n1, n2 = booted.bare(lab, "n1", 1), booted.bare(lab, "n2", 2)
    members = f"--node=n1={n1.address()}", f"--node=n2={n2.address()}"
    created = hasys(n1, "init", "--cluster", "shop", *members, *GATEWAY_OPTIONS)
    [(_, join_command)] = JOIN_COMMAND_PATTERN.findall(created)
    assert has_message(created, "router.passed")
    assert has_message(hasys(n2, *join_command.split()), "router.passed")
    booted.lengthen_lease(n1, "shop", "env", "-u", "HASYS_CONTEXT", sys.executable, "-m", "hasys")
    hasys(n1, "apply", "-f", "-", "--wait", feed=group_manifest(GROUP) + address_manifest(f"{VIP}/24"))
    wait_redundant(n1)
    probe, watch = lab.probe(VIP), lab.watch([VIP], ["n1", "n2"])
    probe.wait_answer(10)

    began = time.monotonic()
    for machine in (n2, n1):
        machine.run(sys.executable, "-c", RESTART_GUARD, f"/etc/hasys/shop/{machine.name}/node.yaml")
        pause(3 * TTL_SECONDS)
        wait_redundant(n1)
    assert probe.outage(began).felt < 0.5

    lab.power_off("n1")
    until(lambda: watch.holders(VIP) == ["n2"], 10 * TTL_SECONDS, "n2 to take over")
    probe.wait_answer(10, since=time.monotonic())
    watch.assert_never_two(began)
