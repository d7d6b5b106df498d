"""Damage the files of hasys on one of two servers under the policy ``gateway``, while a client writes."""

from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.support.damage import flip_bit
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import WAIT_SECONDS, DatabaseService, DirectoryService, GatewayServices
from tests.support.messages import english, has_message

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
    assert not any(service.missing(active) for service in pair.services)
    until(is_reported, WAIT_SECONDS, "an event about each file")


def test_node_that_wrote_alone_serves_again_with_damaged_files() -> None:
    """Only this node knows that it has writes which its peer lacks."""
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService])
        active, standby = pair.settle()
        files = [data_file(pair, active, name) for name in ("gateway", "tokens", "last-known", "journal")]
        gateway, tokens, cache, journal = files
        older = gateway.read_bytes()
        lab.power_off(standby)
        pair.wait_for_answers()
        lab.power_off(active)
        gateway.write_bytes(older)
        flip(tokens)
        cache.unlink()
        flip(journal)
        lab.power_on(active)
        pair.wait_for_answers()
        assert_whole_and_reported(pair, *files)


@pytest.mark.deep
def test_former_active_with_a_damaged_log_returns_as_the_standby() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService, DatabaseService])
        active, standby = pair.settle()
        lab.power_off(active)
        pair.wait_for_answers()
        (record,) = data_file(pair, standby, "").glob("replica-record.*.json")
        lab.power_off(standby)
        record.unlink()
        flip(journal := data_file(pair, active, "journal"))
        assert_whole_and_reported(pair, journal, record)


@pytest.mark.deep
def test_advice_restores_redundancy_after_the_loss_of_the_whole_log() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService])
        active, standby = pair.settle()
        lab.power_off(standby)
        for name in ("journal", "snapshot", "marks", "pair"):
            data_file(pair, standby, name).unlink(missing_ok=True)
        lab.power_on(standby)

        def is_advised() -> bool:
            output = pair.cluster.on_node(active, "status", "-o", "json").stdout
            return has_message(output, "raft.nobody_to_admit", node=standby, peer=active)

        until(is_advised, WAIT_SECONDS, "the advice")
        lab.power_off(standby)
        step = english("recover.step_continue_alone", node=active)
        until(lambda: step in pair.cluster.on_node(active, "recover", "--dry-run").stdout, WAIT_SECONDS, "a plan")
        result = pair.cluster.on_node(active, "recover", "--yes")
        assert result.returncode == 0, result.stdout + result.stderr
        assert_whole_and_reported(pair)
