"""Install PostgreSQL on lab machines as Debian's packages do, and write to it continuously from a client."""

from pathlib import Path

from hasys.lab.instruments import Instrument
from hasys.lab.lab import Lab
from hasys.lab.machine import Machine

PROGRAMS = Path("/usr/lib/postgresql")
FOLDERS = ("/etc/postgresql", "/var/lib/postgresql", "/var/log/postgresql")


def version() -> str:
    """Return the newest PostgreSQL version installed on this host, or "" if there is none."""
    versions = [
        p.parents[1].name for p in PROGRAMS.glob("*/bin/postgres") if Path("/usr/bin/pg_createcluster").exists()
    ]
    return max(versions, key=float, default="")


def install(machine: Machine, *, starts: bool = True, major_version: str = "") -> None:
    """Give a machine the empty database that ``apt install postgresql`` creates, and start it if ``starts`` is true.

    ``major_version`` defaults to :func:`version`.
    """
    for path in FOLDERS:
        backing_dir = machine.disk / path.strip("/").replace("/", "-")
        backing_dir.mkdir(exist_ok=True)  # it may already be a separate disk
        machine.devices[path] = str(backing_dir)
        machine.run("mount", "--bind", str(backing_dir), path)
    machine.run("chown", "postgres:postgres", *FOLDERS)
    machine.run("pg_createcluster", major_version or version(), "main", timeout=120)
    if starts:
        machine.run("pg_ctlcluster", major_version or version(), "main", "start", timeout=120)


class Writer(Instrument):
    """Inserts a row every few milliseconds (:mod:`hasys.lab.writer`). A row counts as answered once it is committed."""

    def __init__(self, lab: Lab, address: str, passwords: Path, *, patient: bool = False) -> None:
        self._lab, self._address, self._passwords = lab, address, passwords
        self.ask("create table t (n int primary key)")
        super().__init__(lab.client, "hasys.lab.writer", [address, str(passwords), *(["--patient"] if patient else [])])
        lab.on_close(self.close)

    def ask(self, statement: str) -> str:
        """Run an SQL statement from the client and return its output."""
        connection = f"host={self._address} user=postgres passfile={self._passwords}"
        return self._lab.client.run("psql", "-qXtA", connection, "-c", statement)

    def confirmed(self) -> set[int]:
        """Return the numbers of the rows whose commit the database has acknowledged so far."""
        return {number for number, request in enumerate(self.questions()) if request.received}

    def lost(self) -> int:
        """Return the number of acknowledged rows that are missing from the database."""
        confirmed = self.confirmed()
        return len(confirmed - {int(line) for line in self.ask("select n from t").split()})
