"""A PostgreSQL whose data lies in a directory, under pgbench's own load."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

_BIN_DIR = next(iter(sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)), Path("/usr/bin"))
_USER = "postgres"


def transaction_rate(directory: str, clients: int, seconds: int) -> float:
    """A second. What is committed is on the disk; the database is made at the first call."""
    data = Path(directory, "pg")
    if not data.exists():
        data.mkdir()
        subprocess.run(["chown", _USER, data], check=True)
        _run("initdb", "--no-sync", "-A", "trust", "-D", str(data))
    _run("pg_ctl", "-w", "-D", str(data), "-l", f"{data}/log", "-o", "-c listen_addresses= -k /tmp", "start")
    try:
        connection_args = ("-h", "/tmp", "postgres")
        if not (data / "filled").exists():
            _run("pgbench", "-i", "-q", "-s", "10", *connection_args)
            (data / "filled").touch()
        output = _run("pgbench", "-c", str(clients), "-T", str(seconds), *connection_args)
    finally:
        _run("pg_ctl", "-w", "-m", "fast", "-D", str(data), "stop")
    match = re.search(r"tps = ([\d.]+)", output)
    assert match, output
    return float(match[1])


def _run(program: str, *args: str) -> str:
    result = subprocess.run(
        [_BIN_DIR / program, *args], user=_USER, cwd="/", stdout=subprocess.PIPE, text=True, check=True
    )
    return result.stdout
