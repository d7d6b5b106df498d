"""Tests for ``hasys top`` (A21) on an 80x24 terminal: the display, the keys, and the confirmation of every action."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing

import pytest
from google.protobuf.message import Message
from textual.pilot import Pilot

from hasys.api.schema.manifest import load
from hasys.api.schema.protobuf_time_conversion import format_elapsed
from hasys.cli.top import status_feed
from hasys.cli.top.app import TopApp
from hasys.cli.top.cluster_state import Subject
from hasys.model.errors import Refused, Unavailable
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli import degraded_cluster
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST
from tests.support.cli.simulated_cluster import PAIR_AND_WITNESS, SimulatedCluster
from tests.support.cli.top_support import TERMINAL_SIZE, example_objects, example_view, screen_text
from tests.support.messages import english, has_message

pytestmark = [pytest.mark.anyio, pytest.mark.slow, proves("A21")]

FULL_SCREEN = """\
demo  leader n1 (term 4)  quorum  3 voters  profile default
 GROUP  PHASE    ACTIVE  STANDBY  FAILOVER  REASON
 web    Running  n1      n2       Auto      web-app Failed

 NODE  ROLE     STATE  LEASE    CPU  MEMORY  MESSAGE
 n1    Voter    Ready  epoch 3  -    -
 n2    Voter    Ready  none     -    -
 w     Witness  Ready  -        -    -
 MONITOR   STATE  WATCHES  NODE  MESSAGE
 web/page  Ok     http     n1    200
 TIME      EVENT          MESSAGE
 08:00:02  GroupRunning   web runs on n1
 08:00:01  GroupAssigned  web goes to n1: preferred node









Tab: next table   Enter: details   Escape: back
 ⏎ Details  s Switchover  f Force  p Pause/stop  r Retry  / Filter  q Quit"""


@pytest.fixture
async def example() -> AsyncIterator[SimulatedCluster]:
    """Return an idle cluster with the example's objects and status. It uses the real clock, as Textual does."""
    cluster = SimulatedCluster(PAIR_AND_WITNESS, is_idle=True)
    cluster.put(*example_objects())
    cluster.give_status(example_view())
    yield cluster
    await cluster.close()


@pytest.fixture
async def web() -> AsyncIterator[SimulatedCluster]:
    """Return a cluster that starts the group web on n1 and carries out operations."""
    cluster = SimulatedCluster(PAIR_AND_WITNESS)
    await cluster.connect().apply(load([("web.yaml", WEB_MANIFEST)]).objects)
    yield cluster
    await cluster.close()


async def lose_node(cluster: SimulatedCluster, name: str) -> None:
    cluster.nodes.cut_power(name, boots=False)
    async with aclosing(cluster.connect().watch_status()) as statuses:
        async for status in statuses:
            if any((node.name, node.state) == (name, "Lost") for node in status.nodes):
                return


def stored_specs(cluster: SimulatedCluster) -> list[pb.OperationSpec]:
    return [operation.spec for operation in cluster.operations()]


async def wait_for_screen(pilot: Pilot[None], *texts: str) -> str:
    """Wait until the screen shows all of ``texts`` and return it. Only the test's timeout bounds the wait.

    After a key that moves the focus, call this function before pressing the next key, because each widget has its own
    key queue.
    """
    app = pilot.app
    assert isinstance(app, TopApp)
    while True:
        await pilot.pause()
        screen = screen_text(app)
        if all(text in screen for text in texts):
            return screen


async def test_overview_fits_80x24_screen(example: SimulatedCluster) -> None:
    async with TopApp(example.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        assert await wait_for_screen(pilot, "GroupAssigned", "Ready", "Details") == FULL_SCREEN


async def test_long_reason_of_selected_row_is_shown_in_footer(example: SimulatedCluster) -> None:
    example.give_status(degraded_cluster.view())
    async with TopApp(example.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        assert "left to try" not in await wait_for_screen(pilot, "warehouse-management-database")
        await pilot.press("down")
        await wait_for_screen(pilot, "no other node is left to try")


async def test_screen_uses_selected_language(example: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HASYS_LANG", "ko")
    async with TopApp(example.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "그룹", "실행 중", "감시 노드", "과반수 확보")
        await pilot.press("s")
        await wait_for_screen(pilot, "web 그룹을 n1 노드에서 정상 중지한 뒤", "아니요, 취소합니다", "예: n2")


async def test_switchover_is_confirmed_and_its_result_is_shown(web: SimulatedCluster) -> None:
    async with TopApp(web.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "Running")
        await pilot.press("s")
        await wait_for_screen(
            pilot,
            english("top.ask_switchover", group="web", node="n1"),
            english("top.choice_cancel"),
            english("top.choice_yes", message=english("top.choice_best_node")),
            "Yes: n2",
        )
        assert stored_specs(web) == []
        await pilot.press("down", "down", "enter")
        screen = await wait_for_screen(pilot, "switchover of web to n2 done")
    elapsed = format_elapsed(web.operations()[0].status.duration)
    assert english("cli_operation.done_in", operation="switchover of web to n2", duration=elapsed) in screen
    assert web.get("Group", "web").status.assignment.node == "n2"
    assert stored_specs(web) == [
        pb.OperationSpec(
            type=pb.OperationSpec.Switchover, group="web", node="n2", job_wait={"seconds": 600}, actor="admin"
        )
    ]


@pytest.mark.parametrize("keys", [["escape"], ["enter"]])
async def test_escape_and_default_choice_do_nothing(web: SimulatedCluster, keys: Sequence[str]) -> None:
    async with TopApp(web.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "Running")
        await pilot.press("p")
        await wait_for_screen(pilot, english("top.ask_pause", group="web"))
        await pilot.press(*keys)
        await wait_for_screen(pilot, english("cli.not_confirmed"))
    assert stored_specs(web) == []


@pytest.mark.parametrize(("typed", "confirmed"), [("web", True), ("wb", False), ("", False)])
async def test_forced_failover_requires_typing_group_name(web: SimulatedCluster, typed: str, confirmed: bool) -> None:
    async with TopApp(web.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "Running")
        await pilot.press("f")
        await wait_for_screen(pilot, english("top.force_warning").partition(",")[0], "Yes: n2")
        await pilot.press("down", "enter")
        await wait_for_screen(pilot, english("top.type_to_confirm", name="web"))
        await lose_node(web, "n2")
        await pilot.press(*typed, "enter")
        failure = english("cli_operation.failed", operation="failover of web to n2", message="n2 cannot take web: Lost")
        await wait_for_screen(pilot, failure if confirmed else english("cli.not_confirmed"))
    assert len(stored_specs(web)) == int(confirmed)


async def test_footer_shows_keys_of_focused_table(web: SimulatedCluster) -> None:
    async with TopApp(web.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        assert "Drain" not in await wait_for_screen(pilot, "s Switchover")
        await pilot.press("tab")
        assert "Switchover" not in await wait_for_screen(
            pilot, "d Drain/undrain", "c " + english("top.key_fence_confirm")
        )
        await pilot.press("down", "d")
        await wait_for_screen(pilot, english("top.ask_drain", node="n2", note=""))
        await pilot.press("down", "enter")
        await wait_for_screen(pilot, english("cli_operation.done", operation="drain of n2"))
    assert stored_specs(web) == [
        pb.OperationSpec(type=pb.OperationSpec.Drain, node="n2", job_wait={"seconds": 600}, actor="admin")
    ]


async def test_enter_opens_group_details_and_escape_closes_them(example: SimulatedCluster) -> None:
    async with TopApp(example.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "GroupRunning")
        await pilot.press("enter")
        page = await wait_for_screen(
            pilot, english("top.resources_heading"), "| no such page", "last move: preferred node"
        )
        assert "NODE  ROLE" not in page
        await pilot.press("escape")
        await wait_for_screen(pilot, "NODE  ROLE")


async def test_filter_applies_to_every_table_until_escape(example: SimulatedCluster) -> None:
    async with TopApp(example.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "GroupRunning")
        await pilot.press("slash")
        await wait_for_screen(pilot, english("top.filter_placeholder"))
        await pilot.press("n", "2", "enter")
        screen = await wait_for_screen(pilot, english("top.filter_active", filter_text="n2"), "Switchover")
        assert " n2    Voter" in screen
        assert not any(word in screen for word in (" n1    Voter", "Witness", "MONITOR", "GroupRunning"))
        await pilot.press("escape")
        assert not has_message(await wait_for_screen(pilot, "Witness", "MONITOR", "GroupRunning"), "top.filter_active")


async def test_selection_is_kept_when_rows_change(example: SimulatedCluster) -> None:
    app = TopApp(example.connect())
    async with app.run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "Witness")
        await pilot.press("tab")
        await wait_for_screen(pilot, "d Drain")
        await pilot.press("down")
        while app.subject != Subject("nodes", "n2"):
            await pilot.pause()
        updated = example_view()
        updated.nodes.insert(0, api.NodeView(name="a", role="Observer", state="Ready"))
        example.give_status(updated)
        await wait_for_screen(pilot, "Observer")
        assert app.subject == Subject("nodes", "n2")


async def test_lost_server_is_reported_and_last_state_stays_visible(example: SimulatedCluster) -> None:
    app = TopApp(example.connect())
    async with app.run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "quorum")
        example.fail_requests(error := Unavailable("no server"))
        example.stream_error = error
        app.feed.last_response_at -= 10
        app.redraw()
        # The headline shows 10 s, 11 s or 12 s, and its end does not fit on the screen.
        before, after = english("top.no_response", cluster="demo", seconds="N").split("N")
        await wait_for_screen(pilot, before + "1", after[:12], "web    Running")
        app.feed.last_response_at = asyncio.get_running_loop().time() + 600
        app.redraw()
        await wait_for_screen(pilot, "leader n1 (term 4)")


async def test_watch_that_fails_to_start_is_retried(example: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    errors = [Unavailable("no leader")]

    def fail_once(request: Message) -> None:
        if errors and isinstance(request, api.StatusRequest):
            raise errors.pop()

    monkeypatch.setattr(status_feed, "_RETRY_SECONDS", 0.0)
    example.before_request = fail_once
    async with TopApp(example.connect()).run_test(size=TERMINAL_SIZE) as pilot:
        await wait_for_screen(pilot, "leader n1 (term 4)")
    assert not errors


async def test_permanent_error_exits_with_reason(example: SimulatedCluster) -> None:
    example.fail_requests(Refused("the certificate is not accepted"), api.StatusRequest)
    app = TopApp(example.connect())
    async with asyncio.timeout(60):
        await app.run_async(headless=True, size=TERMINAL_SIZE)
    assert str(app.failure) == "the certificate is not accepted"


def test_top_without_terminal_is_refused_in_one_line(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys("top")
    assert result.exit_code == 1
    assert result.stderr == f"hasys: {english('top.needs_terminal')}\n"
