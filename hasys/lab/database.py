"""A PostgreSQL on machines of a lab, as Debian's packages leave it, and a client that writes into it all the time."""

from __future__ import annotations

from pathlib import Path

from hasys.lab.instruments import Instrument
from hasys.lab.lab import Lab
from hasys.lab.machine import Machine

PROGRAMS = Path("/usr/lib/postgresql")
FOLDERS = ("/etc/postgresql", "/var/lib/postgresql", "/var/log/postgresql")


def version() -> str:
    """The newest that is installed here; "" when none is."""
    versions = [
        p.parents[1].name for p in PROGRAMS.glob("*/bin/postgres") if Path("/usr/bin/pg_createcluster").exists()
    ]
    return max(versions, key=float, default="")


def install(machine: Machine, *, starts: bool = True) -> None:
    """What ``apt install postgresql`` leaves on a machine of its own: an empty database that runs, unless ``starts`` is
    false."""
    for path in FOLDERS:
        backing_dir = machine.disk / path.strip("/").replace("/", "-")
        backing_dir.mkdir(exist_ok=True)  # it may be a disk of its own
        machine.devices[path] = str(backing_dir)
        machine.run("mount", "--bind", str(backing_dir), path)
    machine.run("chown", "postgres:postgres", *FOLDERS)
    machine.run("pg_createcluster", version(), "main", timeout=120)
    if starts:
        machine.run("pg_ctlcluster", version(), "main", "start", timeout=120)


class Writer(Instrument):
    """Writes a row each few milliseconds (:mod:`hasys.lab.writer`); answered are those that the database confirmed."""

    def __init__(self, lab: Lab, address: str, passwords: Path) -> None:
        self._lab, self._address, self._passwords = lab, address, passwords
        self.ask("create table t (n int primary key)")
        super().__init__(lab.client, "hasys.lab.writer", [address, str(passwords)])
        lab.on_close(self.close)

    def ask(self, statement: str) -> str:
        """What the database answers to the client."""
        connection = f"host={self._address} user=postgres passfile={self._passwords}"
        return self._lab.client.run("psql", "-qXtA", connection, "-c", statement)

    def confirmed(self) -> set[int]:
        """The rows that the database said to be committed, until now."""
        return {number for number, request in enumerate(self.questions()) if request.received}

    def lost(self) -> int:
        """How many of them are missing."""
        confirmed = self.confirmed()
        return len(confirmed - {int(line) for line in self.ask("select n from t").split()})
