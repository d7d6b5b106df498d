"""A fake systemctl that makes the machine appear to run systemd."""

import os
from pathlib import Path

import pytest


class FakeSystemctl:
    """A systemctl that records its invocations and can be made to fail for one subcommand."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._call_log, self._directory = directory / "asked", directory
        monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
        monkeypatch.setattr("hasys.util.systemd.RUNTIME_DIR", directory)
        monkeypatch.setattr(
            "hasys.node.installation.runtime_cleanup.clean_up_after_removal", lambda config: None
        )  # Spare the host that runs the tests.
        self.fail_on("never")

    def fail_on(self, subcommand: str) -> None:
        """Make systemctl fail when it is called with ``subcommand``."""
        program = self._directory / "systemctl"
        program.write_text(
            '#!/bin/sh\n[ "$1" != --no-ask-password ] || shift\n'
            f'echo "$@" >>{self._call_log}\n[ "$1" != {subcommand} ] || {{ echo no way >&2; exit 1; }}\n'
        )
        program.chmod(0o755)

    @property
    def calls(self) -> list[str]:
        """The arguments of each invocation so far."""
        return self._call_log.read_text().splitlines() if self._call_log.exists() else []
