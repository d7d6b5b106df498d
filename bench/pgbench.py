"""Run pgbench's built-in workload against a PostgreSQL server whose data is in a given directory."""

import os
import re
import subprocess
from pathlib import Path

_BIN_DIR = next(iter(sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)), Path("/usr/bin"))
_USER = "postgres"


def transaction_rate(directory: str, clients: int, seconds: int) -> float:
    """Run pgbench and return the transactions per second.

    Commits are durable. The first call creates the database.
    """
    data = Path(directory, "pg")
    if not data.exists():
        data.mkdir()
        subprocess.run(["chown", _USER, data], check=True)
        _run("initdb", "--no-sync", "-A", "trust", "-D", str(data))
    sockets = f"@hasys-bench-{os.getpid()}"  # in the abstract namespace, so that no other server is in the way
    _run("pg_ctl", "-w", "-D", str(data), "-l", f"{data}/log", "-o", f"-c listen_addresses= -k {sockets}", "start")
    try:
        connection_args = ("-h", sockets, "postgres")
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
    result = subprocess.run([_BIN_DIR / program, *args], user=_USER, cwd="/", capture_output=True, text=True)
    assert result.returncode == 0, f"{program} failed: {result.stderr}"
    return result.stdout
