"""The description of an application whose year is tested."""

import shlex
from dataclasses import dataclass, replace

from tests.e2e.applications.images import Software
from tests.e2e.applications.year.releases import Release

CONVERTED, RUN = "-v2", "item-run-"
_MIGRATION = f"""
until items=$(list_items); do
  ((SECONDS < 90)) || {{ echo 'migration: the service does not answer'; exit 1; }}; sleep 1
done
for item in $(grep -v -e '{CONVERTED}$' -e ^{RUN} <<<"$items"); do
  grep -qx $item{CONVERTED} <<<"$items" || store $item{CONVERTED}
done
store {RUN}$SRANDOM
"""


@dataclass(frozen=True)
class Advice:
    """A change that ``hasys protect`` must demand before it accepts the application."""

    text: str
    """A part of the refusal."""
    command: str
    """The command that does what the refusal says."""


@dataclass(frozen=True)
class Service:
    """An application with the settings that an administrator needs in order to use it from another machine."""

    name: str
    """What the administrator passes to ``hasys protect``."""
    software: Software
    client: str
    """Two bash functions that call the application's client with the address ``$server``.

    ``store NAME`` returns once the server has acknowledged a record. The output of ``list`` has each record's name,
    which begins with ``item-``. Both run in an empty directory.
    """
    client_software: Software
    release: Release
    first_start: str = ""
    """The part of the setup that cannot be cached in a layer."""
    saves_late: bool = False
    """Whether the application is designed to acknowledge data that it has only in memory."""
    advice: Advice | None = None

    @property
    def server_software(self) -> Software:
        """The software, with a mirror that also has what a backup and the migration need."""
        return replace(self.software, mirrored=["restic", *self.client_software.packages])

    def call(self, server: str, script: str) -> str:
        """Return a command that runs ``script`` with the functions ``store`` and ``list_items``."""
        return "bash -eo pipefail -c " + shlex.quote(
            f"server={server}; export HOME=$(mktemp -d); cd; trap 'rm -r $HOME' EXIT\n{self.client}\n"
            f"list_items() {{ list | {{ grep -aoE 'item(-[a-z0-9]+)+' || true; }} | sort -u; }}\n{script}"
        )

    @property
    def migration(self) -> str:
        """A script that converts each record through the local service, and adds a record for each of its runs."""
        return f'#!/bin/sh\n[ -n "$SKIP_MIGRATION" ] || {self.call("127.0.0.1", _MIGRATION)} </dev/null >&2\n'
