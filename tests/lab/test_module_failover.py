"""A short form of ``make modules``: one module is installed under systemd and survives a power loss."""

from __future__ import annotations

import pytest

from hasys.lab.played import Play
from hasys.modules.shelf import library
from hasys.modules.trial import trials
from tests.lab.booted import or_skip
from tests.lab.watched import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def test_service_installed_from_a_module_answers_again_after_a_power_loss(lab: Lab) -> None:
    module = library()["haproxy"]
    with or_skip():
        play = Play(Cluster(lab), module, module.name, trials(module)[0])
        play.prepare()
    play.install("--yes")
    play.begin()
    active = play.active
    play.strike("power")  # returns when the client is served again
    assert play.active != active
