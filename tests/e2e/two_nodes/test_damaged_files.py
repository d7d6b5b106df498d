"""Damage the files of hasys on one of two servers under the policy ``gateway``, while a client writes."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.support.damage import flip_bit
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import WAIT_SECONDS, DirectoryService, GatewayServices

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]


def data_file(pair: GatewayServices, node: str, name: str) -> Path:
    return pair.cluster.folder / node / "data" / name


def flip(file: Path) -> None:
    content = file.read_bytes()
    file.write_bytes(flip_bit(content, len(content) // 3))


def assert_whole_and_reported(pair: GatewayServices, *files: Path) -> None:
    def is_reported() -> bool:
        events = pair.cluster.hasys("events", "--reason", "FileDamaged", "-o", "json")
        return all(f"{file} on" in events for file in files)

    active, _ = pair.settle()
    assert [service.missing(active) for service in pair.services] == [set()]
    until(is_reported, WAIT_SECONDS, "an event about each file")


def test_node_that_wrote_alone_serves_again_with_damaged_files() -> None:
    """Only this node knows that it has writes which its peer lacks."""
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService])
        active, standby = pair.settle()
        gateway, tokens, cache = (data_file(pair, active, name) for name in ("gateway", "tokens", "last-known"))
        older = gateway.read_bytes()
        lab.power_off(standby)
        pair.wait_for_answers()
        lab.power_off(active)
        gateway.write_bytes(older)
        flip(tokens)
        cache.unlink()
        lab.power_on(active)
        pair.wait_for_answers()
        assert_whole_and_reported(pair, gateway, tokens, cache)
