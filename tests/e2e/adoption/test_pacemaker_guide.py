"""Follow the guide to migrating from Pacemaker, on a cluster that runs a database."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual.reader import Reader
from tests.support.lab.pacemaker import GROUP, SECRET, TIMEOUT_SECONDS, PacemakerLab, pacemaker_lab

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1200)]


class RootShells:
    """A root shell on each node, in which ``hasys`` is the command for the lab's cluster."""

    def __init__(self, lab: PacemakerLab) -> None:
        self._cluster = lab.cluster

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        setup = (
            f"cd /root; export PATH={Path(sys.executable).parent}:$PATH HASYS_CONTEXT={self._cluster.client_settings}"
        )
        argv = self._cluster.machine(machine).command("bash", "-c", f"exec 2>&1; {setup}; {command}")
        done = subprocess.run(argv, input="", capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS, check=False)
        return CommandResult(done.returncode, done.stdout)

    def write(self, machine: str, path: str, content: str) -> None:
        self._cluster.machine(machine).run("tee", path, feed=content)


@pytest.mark.page(
    "guides/migrate-from-keepalived.md",
    "Take over from Pacemaker",
    "Hand the service back",
    "Replace Pacemaker in a maintenance window",
    "Roll back to Pacemaker",
)
def test_migration_in_place_and_in_a_maintenance_window(request: pytest.FixtureRequest) -> None:
    with pacemaker_lab() as lab:
        page, configuration = (
            Reader(
                RootShells(lab), "guides/migrate-from-keepalived.md", request.node.get_closest_marker("page").args[1:]
            ),
            lab.configuration(),
        )
        page.values["PASSWORD"] = SECRET
        page.run_through("--undo")
        lab.wait_running()
        assert "outside of hasys" in page.run_through("imported.yaml --dry-run", status=1)
        page.run_through("hasys apply -f imported.yaml --wait")
        lab.cluster.wait_running(GROUP)
        lab.probe.wait_answer(TIMEOUT_SECONDS)
        page.run_through("n2# systemctl enable")
        lab.wait_online()
        page.run_rest()
        page.assert_finished()
        lab.wait_running()
        assert lab.configuration() == configuration
        lab.watch.assert_never_two()
