"""Run a short form of ``make modules``: modules are installed under systemd, and survive a power loss or a move."""

from dataclasses import replace

import pytest

from hasys.lab.played import PROGRESS, Play
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.proofs import proves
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


@proves("D8")
def test_configuration_that_was_changed_on_the_active_is_served_after_a_switchover(lab: Lab) -> None:
    module = builtin_modules()["website"]
    nginx = parse_tests(module)[0]
    with skip_without_systemd():
        module_test = Play(
            Cluster(lab), module, module.name, replace(nginx, set={"unit": "nginx.service"}, packages=())
        )
        module_test.prepare()
    module_test.install("--yes")
    module_test.whole()
    site = "server { listen 8080; return 200 edited; }"
    module_test.cluster.machine(module_test.active).run("sh", "-c", f"echo '{site}' >/etc/nginx/conf.d/own.conf")
    module_test.cluster.hasys("switchover", module.name, timeout=PROGRESS)
    assert lab.client.run("curl", "-sf", "http://10.77.0.100:8080/") == "edited"
    module_test.cluster.hasys("doctor", "monitor", "website-answers")
