"""Run a short form of ``make modules``: one module is installed under systemd and survives a power loss."""

from __future__ import annotations

import pytest

from hasys.lab.played import Play
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def test_service_installed_from_a_module_answers_again_after_a_power_loss(lab: Lab) -> None:
    module = builtin_modules()["haproxy"]
    with skip_without_systemd():
        module_test = Play(Cluster(lab), module, module.name, parse_tests(module)[0])
        module_test.prepare()
    module_test.install("--yes")
    module_test.begin()
    active = module_test.active
    module_test.strike("power")  # Returns when the client is served again.
    assert module_test.active != active
