"""Test ``hasys menu`` through a real terminal, on two nodes that systemd runs."""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest, group_of
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.cli.terminal import Terminal
from tests.support.lab import booted
from tests.support.lab.environment import GROUP, PORT, VIP, WEB_SERVER, lab_or_skip, pause
from tests.support.lab.instrumented import Cluster
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(150), proves("A21")]

STATUS, PROCESSES, START_GROUP, STOP_GROUP, SWITCHOVER, START_NODE, STOP_NODE, REPAIR = "12345678"
SERVER = ["sh", "-c", 'test ! -e /run/broken && exec "$@"', "sh", *WEB_SERVER]
RESTART = {"restart": {"retries": 1, "backoff": "100ms"}}


class Operator:
    """The user of the menu on one node."""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal

    def answer(self, prompt: str, text: str) -> None:
        self.terminal.expect(prompt)
        self.terminal.expect(": ")
        self.terminal.press(f"{text}\n")

    def choose(self, *numbers: str) -> None:
        for number in numbers:
            self.answer(english("menu.select"), number)

    def finish(self, *output: str) -> None:
        """Check the output of the chosen entry, and return to the menu."""
        start = len(self.terminal.transcript) - len(self.terminal.pending)
        self.answer(english("menu.continue"), "")
        printed = " ".join(self.terminal.transcript[start:].decode().split())
        assert all(text in printed for text in output), printed


@contextlib.contextmanager
def open_menu(cluster: Cluster, node: str, language: str = "en") -> Iterator[Operator]:
    args = ("--context", str(cluster.client_settings), "menu", "--config", str(cluster.folder / node / "node.yaml"))
    environment = {"TERM": "dumb", "HASYS_LANG": language}
    with Terminal(args, environment, Path("/"), cluster.machine(node).command()) as terminal:
        try:
            yield Operator(terminal)
        finally:
            print(terminal.transcript.decode())


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, witness=None)
        booted.start(cluster)
        cluster.wait_ready()
        cluster.apply(
            group_manifest(GROUP) + address_manifest(f"{VIP}/24") + application_manifest(SERVER, extra=RESTART)
        )
        cluster.wait_running(GROUP, active="n1")
        yield cluster


def wait_serving(cluster: Cluster) -> None:
    cluster.lab.http_probe(VIP, PORT).wait_answer(40, since=time.monotonic())


def wait_status(cluster: Cluster, node: str, text: str) -> None:
    until(
        lambda: text in cluster.on_node(node, "status", "-o", "wide").stdout,
        30,
        f"the status on {node} to show {text!r}",
    )


def test_groups_and_the_node_are_stopped_started_and_repaired(cluster: Cluster) -> None:
    with open_menu(cluster, "n1") as menu:
        menu.choose("x", "", PROCESSES)
        menu.finish("guard Running", "web/web-app Running")
        menu.choose(STOP_GROUP, "1")
        menu.answer("[y/N]", "")
        menu.finish(english("cli.not_confirmed"))
        menu.choose(STOP_GROUP, "1")
        menu.answer("[y/N]", "y")
        menu.finish("$ hasys stop web")
        assert cluster.group(GROUP)["phase"] == "Stopped"

        for node in cluster.nodes:
            cluster.machine(node).run("touch", "/run/broken")
        menu.choose(START_GROUP, "1")
        menu.finish("$ hasys start web")
        cluster.wait_now(lambda s: group_of(s, GROUP)["phase"] == "Failed", 60, "the group to fail")
        menu.choose(REPAIR, "1")
        # Keep the fault until recover asks. Otherwise hasys could restart the group first, leaving nothing to confirm.
        menu.terminal.expect(english("recover.ask"))
        for node in cluster.nodes:
            cluster.machine(node).run("rm", "/run/broken")
        menu.answer("[y/N]", "y")
        menu.finish("web is running")
        if cluster.wait_running(GROUP) != "n1":
            menu.choose(SWITCHOVER, "1")
            menu.answer("[y/N]", "y")
            menu.finish("$ hasys switchover web")
        cluster.wait_running(GROUP, active="n1")
        cluster.wait_now(lambda s: group_of(s, GROUP)["nodes"]["n2"] == "Standby", 40, "n2 to be the Standby")

        menu.choose(STOP_NODE)
        menu.terminal.expect(english("menu.stop_moves", group=GROUP))
        menu.answer("[y/N]", "y")
        menu.finish(english("menu.node_stopped", node="n1"))
        wait_serving(cluster)
        menu.choose(PROCESSES)
        menu.finish("guard Stopped")
        menu.choose(REPAIR, "1")
        menu.answer("[y/N]", "y")
        menu.finish(english("recover.step_start_hasys", node="n1"))
        cluster.wait_ready()
        menu.choose("0")
        menu.terminal.read_to_end()
        assert menu.terminal.process.returncode == 0


def test_lone_standby_takes_over_only_after_confirmation_and_while_its_peer_is_lost(cluster: Cluster) -> None:
    pause(2)  # The nodes write their state to disk.
    confirmation = english("recover.ask_risk")
    cluster.lab.partition(["n1"], ["n2"])
    wait_status(cluster, "n2", "no quorum")
    with open_menu(cluster, "n2") as menu:
        menu.choose(REPAIR, "1")
        menu.answer(confirmation, "y")
        menu.finish(english("recover.declined"))
        menu.choose(REPAIR, "1")
        menu.terminal.expect(confirmation)
        assert cluster.settle(GROUP, redundant=False) == "n1"
        menu.terminal.press("yes\n")
        menu.finish(english("recover.serving", group=GROUP, node="n1"))

        cluster.lab.power_off("n1")
        cluster.machine("n2").kill("store")  # A restarted store may not know the group.
        wait_status(cluster, "n2", "no quorum")
        menu.choose(START_GROUP, "1")
        menu.answer(confirmation, "yes")
        menu.finish(english("recover.serving", group=GROUP, node="n2"))
        wait_serving(cluster)


def test_lone_active_stops_and_recovers_its_group_in_korean(cluster: Cluster) -> None:
    pause(2)  # The nodes write their state to disk.
    cluster.lab.power_off("n2")
    n1 = cluster.machine("n1")
    wait_status(cluster, "n1", "no quorum")
    with open_menu(cluster, "n1", "ko") as menu:
        menu.answer("번호를 입력하십시오", STOP_GROUP)
        menu.answer("번호를 입력하십시오", "1")
        menu.answer("[y/N]", "네")
        menu.answer("메뉴로 돌아가려면", "")
        assert not n1.processes("http.server")
        menu.answer("번호를 입력하십시오", "\uff18")  # A Korean keyboard can be in full-width mode.
        menu.answer("번호를 입력하십시오", "1")
        menu.answer("[y/N]", "y")
        wait_serving(cluster)
        menu.answer("메뉴로 돌아가려면", "")
        menu.answer("번호를 입력하십시오", STOP_NODE)
        menu.answer("[y/N]", "예")
        menu.answer("메뉴로 돌아가려면", "")
        assert not n1.processes("http.server")
        assert VIP not in n1.run("ip", "address")
        menu.answer("번호를 입력하십시오", START_NODE)
        menu.answer("메뉴로 돌아가려면", "")
        menu.answer("번호를 입력하십시오", START_GROUP)
        menu.answer("번호를 입력하십시오", "1")
        # The node resumes its group by itself. Once it has announced that, the command waits instead of asking.
        if menu.terminal.comes_before("yes를 입력하십시오", "메뉴로 돌아가려면"):
            menu.answer("yes를 입력하십시오", "예")
        wait_serving(cluster)
        menu.answer("메뉴로 돌아가려면", "")
        menu.terminal.expect("번호를 입력하십시오: ")
        menu.terminal.press("\x04")
        menu.terminal.read_to_end()
        assert menu.terminal.process.returncode == 0
