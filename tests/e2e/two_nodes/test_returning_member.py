"""Test that a member which has served without a survivor is neither replaced nor doubled before an operator chooses."""

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime

import pytest

from hasys.store import service_record
from hasys.util import group_state_files
from tests.support.lab.peer_replacement import SHOP_ADDRESS, Pair, running_pair, service_processes
from tests.support.lab.router import ROUTER, Router
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]


@contextmanager
def gateway_pair(*, has_database: bool = False) -> Iterator[Pair]:
    options = ("--router", ROUTER, "--yes")
    with running_pair("gateway", *options, has_database=has_database, before_start=lambda c: Router(c.lab)) as pair:
        yield pair


def show(pair: Pair, node: str, *args: str) -> str:
    result = pair.run(pair.machines[node], *args)
    return result.out + result.err


def recover_alone(pair: Pair, node: str, *options: str) -> str:
    step = english("recover.step_continue_alone", node=node)
    pair.wait(lambda: step in show(pair, node, "recover", "--dry-run"), "a plan")
    output = pair.check(node, "recover", "--yes", *options)
    pair.wait_for_clients()
    return output


def read_data_time(output: str, node: str) -> float:
    sentence = re.search(pattern("survivor.data_time", node=node), " ".join(output.split()))
    assert sentence, output
    (moment,) = re.findall(r"\d{4}-\d\d-\d\d [\d:]{8}", sentence[0])
    return datetime.fromisoformat(moment).astimezone().timestamp()


def read_journal(pair: Pair, node: str) -> set[int]:
    return set(map(int, (pair.machines[node].disk / "srv" / "journal").read_text().replace("\0", " ").split()))


def abandon_recovery_on_n2(pair: Pair) -> tuple[set[int], float]:
    """Let n1 serve alone, and recover on the outdated n2. Return with both off, and n1's writes and n2's last time."""
    data_dir = pair.cluster.folder / "n2" / "data"
    pair.wait(lambda: (record := service_record.read(data_dir)) and record.data_times, "n2 to date its replica")
    pair.lose("n2")
    lost_at, written = time.time(), pair.shop.acknowledged()
    pair.lab.power_off("n1")
    pair.power_on("n2")
    assert lost_at - 60 < read_data_time(recover_alone(pair, "n2"), "n2") < lost_at
    recovered_at = time.time()
    pair.lab.power_off("n2")
    assert written - read_journal(pair, "n2")
    return written, recovered_at


def wait_until_started(pair: Pair, node: str) -> None:
    """Wait for the clients and for the end of the start, because a competitor stops a group that is still starting."""
    pair.wait_for_clients()
    run_dir, state = pair.machines[node].root / f"run/hasys/demo-{node}", group_state_files.GroupState.SERVING
    pair.wait(lambda: group_state_files.read(run_dir, state).keys() == set(pair.groups), "the end of the start")


def wait_for_question(pair: Pair) -> None:
    for node in ("n1", "n2"):
        pair.wait(lambda: has_message(show(pair, node, "status"), "survivor.competing"), "the choice")  # noqa: B023


def choose(pair: Pair, node: str, *, on: str) -> None:
    pair.check(on, "recover", "--to", node, "--yes", "--accept-loss")
    pair.wait_in_sync(node)


@pytest.mark.parametrize("has_database", [False, pytest.param(True, marks=pytest.mark.deep)])
def test_server_of_an_abandoned_recovery_does_not_replace_the_one_that_serves(has_database: bool) -> None:
    with gateway_pair(has_database=has_database) as pair:
        written, recovered_at = abandon_recovery_on_n2(pair)
        pair.power_on("n1")
        wait_until_started(pair, "n1")
        programs, watch = service_processes(pair.machines["n1"]), pair.lab.watch([SHOP_ADDRESS], ["n2"])
        pair.power_on("n2")
        wait_for_question(pair)
        pair.wait_for_clients()
        question = show(pair, "n2", "recover", "--yes", "--accept-loss")
        assert has_message(question, "recover.choose_side")
        assert read_data_time(question, "n2") <= recovered_at < read_data_time(question, "n1")

        choose(pair, "n1", on="n2")
        assert watch.last_answer(SHOP_ADDRESS, "n2") is None
        assert service_processes(pair.machines["n1"]) == programs
        assert written <= read_journal(pair, "n2")
        assert "RecoveryContested" in pair.check("n1", "events")


@pytest.mark.deep
@pytest.mark.parametrize("chosen", ["n1", "n2"])
def test_writes_since_a_recovery_count_even_if_the_survivor_boots_first(chosen: str) -> None:
    with gateway_pair(has_database=True) as pair:
        abandon_recovery_on_n2(pair)
        pair.power_on("n1")
        pair.wait_for_clients()
        pair.lab.power_off("n1")
        on_n1 = read_journal(pair, "n1")
        pair.power_on("n2")
        wait_until_started(pair, "n2")
        watch, on_n2 = pair.lab.watch([SHOP_ADDRESS], ["n1"]), read_journal(pair, "n2")
        pair.power_on("n1")
        wait_for_question(pair)
        pair.wait_for_clients()
        assert watch.last_answer(SHOP_ADDRESS, "n1") is None
        assert on_n1 == read_journal(pair, "n1")

        choose(pair, chosen, on="n1")
        assert all((on_n1 if chosen == "n1" else on_n2) <= read_journal(pair, node) for node in ("n1", "n2"))


@pytest.mark.deep
def test_former_majority_keeps_serving_when_the_survivor_arrives() -> None:
    with running_pair("") as pair:
        for member in ("w", "n1"):
            pair.lab.power_off(member)
        recover_alone(pair, "n2")
        pair.lab.power_off("n2")
        for member in ("w", "n1"):
            pair.lab.power_on(member)
        pair.wait_for_clients()
        watch, written = pair.lab.watch([SHOP_ADDRESS], ["n2"]), read_journal(pair, "n1")
        pair.power_on("n2")
        wait_for_question(pair)
        pair.wait_for_clients()

        choose(pair, "n1", on="n1")
        assert watch.last_answer(SHOP_ADDRESS, "n2") is None
        assert written <= read_journal(pair, "n2")
        pair.wait(lambda: pair.status("n1")["cluster"]["voters"] == 3, "the witness to vote")


@pytest.mark.deep
def test_witness_reveals_that_another_server_has_continued_alone() -> None:
    with running_pair("", has_database=False) as pair:
        for member in ("w", "n1"):
            pair.lab.power_off(member)
        recover_alone(pair, "n2")
        pair.lab.power_on("w")
        fallback, journal = (pair.cluster.folder / "w" / "data" / name for name in ("history.fallback", "journal"))
        pair.wait(lambda: [*journal.parent.glob("journal.*-0")] and not fallback.exists(), "the witness to follow n2")
        pair.lab.power_off("n2")
        pair.power_on("n1")
        pair.wait(lambda: has_message(show(pair, "n1", "recover", "--dry-run"), "recover.known_to_member"), "a plan")
        assert has_message(show(pair, "n1", "recover", "--yes"), "recover.not_confirmed", flags="--yes --accept-loss")
        recover_alone(pair, "n1", "--accept-loss")


@pytest.mark.deep
def test_recovery_starts_a_group_whose_node_died_in_maintenance_mode() -> None:
    with gateway_pair() as pair:
        pair.check("n1", "maintenance", "on", "shop")
        for node in ("n2", "n1"):
            pair.lab.power_off(node)
        pair.power_on("n2")
        assert has_message(recover_alone(pair, "n2"), "recover.next_steps")


@pytest.mark.deep
def test_recovery_that_never_served_does_not_replace_the_newer_data() -> None:
    with gateway_pair() as pair:
        pair.lose("n2")
        written = pair.shop.acknowledged()
        pair.lab.power_off("n1")
        (journal := pair.machines["n2"].disk / "srv" / "journal").unlink()
        journal.mkdir()  # The application cannot open it.
        pair.power_on("n2")
        step = english("recover.step_continue_alone", node="n2")
        pair.wait(lambda: step in show(pair, "n2", "recover", "--dry-run"), "a plan")
        assert pair.run(pair.machines["n2"], "recover", "--yes", "--accept-loss", timeout=200).status == 1
        pair.power_on("n1")
        wait_for_question(pair)
        choose(pair, "n1", on="n1")
        assert written <= read_journal(pair, "n1")


@pytest.mark.deep
def test_cold_start_waits_for_a_machine_that_has_the_address() -> None:
    with running_pair("", has_database=False) as pair:
        for member in ("w", "n2", "n1"):
            pair.lab.power_off(member)
        pair.lab.machine("standalone", 9).run("ip", "address", "add", f"{SHOP_ADDRESS}/24", "dev", "eth0")
        watch = pair.lab.watch([SHOP_ADDRESS], ["n2"])
        for member in ("w", "n2"):
            pair.lab.power_on(member)
        pair.wait(lambda: has_message(show(pair, "n2", "status"), "guard.address_in_use"), "the reason")
        assert watch.last_answer(SHOP_ADDRESS, "n2") is None
        pair.lab.power_off("standalone")
        pair.wait_for_clients()
