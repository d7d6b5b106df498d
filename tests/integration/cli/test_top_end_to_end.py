"""Tests that a real store executes the actions of ``hasys top`` and a real terminal shows the results (A21, A11)."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.cluster import hasys_command
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST
from tests.support.cli.terminal import Terminal
from tests.support.messages import english, has_message
from tests.support.ports import free_port

pytestmark = [pytest.mark.slow, proves("A11", "A21")]

DOWN, ENTER = "\x1b[B", "\r"
"""The keys as a terminal sends them."""


def _node_states(hasys: Run) -> set[str]:
    return {node["state"] for node in json.loads(hasys("status", "-o", "json").stdout)["nodes"]}


@pytest.fixture
def store(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Run the store of n1, the only voter, with the group web. Neither n1's guard nor the observer n2 is running."""
    out = tmp_path / "c"
    members = ("--node", f"n1=127.0.0.1:{free_port()}", "--observer", "n2=127.0.0.2")
    assert hasys("init", "--cluster", "demo", *members, "--save-to", out).exit_code == 0
    monkeypatch.setenv("HASYS_CONTEXT", str(out / "client" / "client.yaml"))
    with (tmp_path / "log").open("wb") as log:
        command = [*hasys_command(), "store", "run", "--config", str(out / "n1" / "node.yaml")]
        with subprocess.Popen(command, stdout=log, stderr=log) as process:
            try:
                until(
                    lambda: hasys("apply", "-f", "-", text=WEB_MANIFEST).exit_code == 0,
                    20,
                    "the store to take the group",
                )
                # Until the new leader has waited for a keep-alive, it would accept a forced failover to n2.
                until(lambda: _node_states(hasys) == {"Lost"}, 20, "the leader to declare both nodes lost")
                yield
            finally:
                process.kill()


def test_forced_failover_needs_typed_confirmation_and_results_are_shown(
    hasys: Run, store: None, tmp_path: Path
) -> None:
    """A warning precedes the confirmation. The results of both the failover and a drain appear on the screen."""
    with Terminal(["top"], {"NO_COLOR": "1"}, tmp_path) as terminal:
        terminal.expect("Force")
        for typed in ("wbe", "web"):
            terminal.press("f")
            terminal.expect(english("top.force_warning").partition(",")[0])
            terminal.expect("Yes: n2")
            terminal.press(DOWN + DOWN + ENTER)
            terminal.expect(english("top.type_to_confirm", name="web"))
            assert "failover" not in hasys("events", "--history", "web").stdout, (
                "nothing is done before the confirmation"
            )
            terminal.press(typed + ENTER)
            terminal.expect(english("cli.not_confirmed") if typed != "web" else "failover of web to n2 failed")
        terminal.expect(english("placement.node_cannot_take", node="n2", group="web", reason=""))
        assert has_message(
            hasys("events", "--history", "web").stdout, "placement.node_cannot_take", node="n2", group="web"
        )
        terminal.press("\t")
        terminal.expect("Drain/undrain")
        terminal.press("d")
        terminal.expect(english("top.ask_drain", node="n1", note=""))
        terminal.press(DOWN + ENTER)
        terminal.expect(english("cli_operation.done", operation="drain of n1"))
        terminal.press("q")
        terminal.read_to_end()
    assert terminal.process.returncode == 0
