"""Follow the guide to migrating from Patroni."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual.reader import Reader
from tests.support.lab.patroni import TIMEOUT_SECONDS, PatroniLab, patroni_lab

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1200)]


class RootShells:
    """A root shell on each node, in which ``hasys`` is the command for the lab's cluster."""

    def __init__(self, lab: PatroniLab) -> None:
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


@pytest.mark.page("guides/migrate-from-patroni.md")
def test_guide_adopts_reverts_and_imports() -> None:
    with patroni_lab() as lab:
        page, postmasters = Reader(RootShells(lab), "guides/migrate-from-patroni.md"), lab.postmasters()
        page.run_through("hasys protect --from patroni --yes")
        lab.wait_managed_by_hasys()
        page.run_through("--undo")
        lab.wait_managed_by_patroni()
        page.run_rest()
        page.assert_finished()
        assert "kind: PostgreSQL" in lab.machines["n1"].run("cat", "/root/db.yaml")
        assert lab.postmasters() == postmasters
