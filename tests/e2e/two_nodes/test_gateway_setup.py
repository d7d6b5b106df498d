"""Test how ``hasys init`` and ``hasys doctor`` test a router. The commands run on a lab machine, never on the host."""

import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.config.node_yaml_parser import load
from hasys.lab.machine import Machine
from tests.support.cli.terminal import Terminal
from tests.support.lab.commands import CommandResult, run_hasys
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.router import GATEWAY_OPTIONS, LAND_FILTER, ROUTER, Router, set_sysctl
from tests.support.messages import english, has_message

pytestmark = pytest.mark.lab

NODES = ("--node", "n1=10.78.0.1,10.77.0.1", "--node", "n2=10.78.0.2,10.77.0.2")


@dataclass
class Site:
    """The machine n1, whose default gateway is the router, and the directory for a new cluster."""

    n1: Machine
    router: Router
    out: Path

    def init(self, *options: str) -> CommandResult:
        return run_hasys(self.n1, ("init", "--cluster", "shop", *NODES, "--save-to", str(self.out), *options))

    def doctor(self) -> dict[str, str]:
        result = run_hasys(self.n1, ("doctor", "--config", str(self.out / "n1"), "-o", "json"))
        return next(finding for finding in json.loads(result.out) if finding["check"] == "router")


@pytest.fixture(scope="module")
def network() -> Iterator[tuple[Machine, Router]]:
    with lab_or_skip() as lab:
        n1, router = lab.machine("n1", 1), Router(lab)
        lab.machine("n2", 2)
        n1.run("ip", "route", "add", "default", "via", ROUTER)
        yield n1, router


@pytest.fixture
def site(network: tuple[Machine, Router], tmp_path: Path) -> Iterator[Site]:
    yield Site(*network, tmp_path / "shop")
    network[1].restore()


def test_gateway_policy_uses_default_gateway_and_requires_confirmation(site: Site) -> None:
    refused = site.init("--policy", "gateway")
    assert (refused.status, site.out.exists()) == (1, False)
    assert has_message(refused.err, "router_setup.needs_yes")
    assert english("router.conditions") in refused.err
    created = site.init("--policy", "gateway", "--yes")
    assert has_message(created.out, "router.passed", mac=site.router.machine.mac(), interface="eth0", count=8, total=8)
    assert load(site.out / "n2").router == ROUTER


@pytest.mark.deep
def test_script_without_policy_gets_recommendation_and_policy_safe(site: Site) -> None:
    result = site.init("--start")
    assert has_message(result.out, "router_setup.recommended"), result.err
    assert load(site.out / "n1").policy == "safe"


def test_virtual_router_is_refused(site: Site) -> None:
    site.router.set_mac("00:00:0c:07:ac:01")
    result = site.init(*GATEWAY_OPTIONS)
    assert (result.status, site.out.exists()) == (1, False)
    assert has_message(result.err, "router.virtual", kind="HSRP")


def test_router_without_echoes_is_refused(site: Site) -> None:
    site.router.filter(LAND_FILTER)
    result = site.init(*GATEWAY_OPTIONS)
    assert (result.status, site.out.exists()) == (1, False)
    assert has_message(result.err, "router.no_echo", router=ROUTER)


@pytest.mark.parametrize(
    ("router", "code"),
    [
        ("10.99.0.1", "router.outside_subnet"),
        pytest.param("10.77.0.253", "router.no_arp_reply", marks=pytest.mark.deep),
    ],
)
def test_wrong_router_address_is_refused(site: Site, router: str, code: str) -> None:
    result = site.init("--policy", "gateway", "--router", router, "--yes")
    assert result.status == 1
    assert has_message(result.err, code, router=router)


def test_machine_that_is_no_member_sends_nothing(site: Site) -> None:
    argv = ("init", "--cluster", "shop", *NODES, "--save-to", str(site.out), *GATEWAY_OPTIONS)
    result = run_hasys(site.router.machine, argv)
    assert result.status == 0
    assert has_message(result.err, "router.not_on_member")


@pytest.mark.deep
def test_prompt_recommends_gateway_and_falls_back_to_safe_if_conditions_are_denied(site: Site) -> None:
    argv = ["init", *NODES, "--profile", "fast", "--save-to", str(site.out), "--no-start"]
    with Terminal(argv, os.environ, site.out.parent, site.n1.command()) as terminal:
        for prompt, answer in (
            ("Cluster name", ""), ("[gateway]", ""), (f"[{ROUTER}]", ""), ("conditions met", "n"),
            ("[safe]", "gateway"), (f"[{ROUTER}]", ""), ("conditions met", "y"), ("virtual IP", ""), ("Write", "y"),
        ):  # fmt: skip
            terminal.expect(prompt)
            terminal.press(f"{answer}\n")
        terminal.read_to_end()
    assert (load(site.out / "n1").policy, load(site.out / "n1").router) == ("gateway", ROUTER)


@pytest.mark.deep
def test_doctor_reports_each_state_of_router(site: Site) -> None:
    site.init(*GATEWAY_OPTIONS)
    assert site.doctor()["state"] == "ok"
    set_sysctl(site.n1, "ipv4/conf/eth0/log_martians", 1)
    assert has_message(site.doctor()["mend"], "router.logs_martians")
    set_sysctl(site.n1, "ipv4/conf/eth0/log_martians", 0)
    site.router.filter("numgen inc mod 2 == 0 drop")
    assert has_message(site.doctor()["mend"], "router.loses_echoes")
    site.router.filter("drop")
    assert site.doctor()["state"] == "bad"
