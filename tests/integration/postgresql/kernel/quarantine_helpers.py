"""Helpers that read quarantined data as an administrator does."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import anyio

from hasys.config.state.quarantine import QuarantineEntry
from tests.integration.postgresql.kernel.environment import BIN_DIR, Node

AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--")


def clear_quarantine(*nodes: Node) -> None:
    """Delete the entries that earlier tests left on these nodes."""
    for node in nodes:
        for entry in node.quarantine.entries():
            node.quarantine.delete(entry)
        for divergence in node.quarantine.divergences.entries():
            node.quarantine.divergences.remove(divergence)


def only_entry(node: Node) -> QuarantineEntry:
    """Return the node's only quarantine entry, and assert that it is complete."""
    (entry,) = node.quarantine.entries()
    assert entry.complete
    return entry


async def query_data_dir(data: Path, statement: str) -> str:
    """Start a server on a data directory, return the result of a query, and stop the server."""
    pg_ctl = [*AS_POSTGRES, str(BIN_DIR / "pg_ctl"), "-D", str(data), "-s"]
    # Tests run in parallel, so the socket must not be the shared one in /tmp.
    options = f"-k {data} -p 5432"
    psql = [*AS_POSTGRES, str(BIN_DIR / "psql"), "-XAtq", "-h", str(data), "-p", "5432", "-d", "postgres", "-c"]
    log = data / "server.log"
    started = await anyio.run_process(
        [*pg_ctl, "-o", options, "-l", str(log), "start"], cwd="/", check=False, stdout=None, stderr=subprocess.STDOUT
    )
    assert started.returncode == 0, log.read_text()
    try:
        with anyio.fail_after(60):
            while (await anyio.run_process([*psql, "select"], cwd="/", check=False)).returncode:
                assert (data / "postmaster.pid").exists(), log.read_text()
                await anyio.sleep(0.05)  # The server is still replaying its WAL.
        return (await anyio.run_process([*psql, statement], cwd="/")).stdout.decode().strip()
    finally:
        await anyio.run_process([*pg_ctl, "-m", "immediate", "stop"], cwd="/", check=False)


@contextmanager
def replaced_program(node: Node, name: str, script: str | None) -> Iterator[None]:
    """Replace one of the PostgreSQL programs of a stopped node with a shell script, or remove it."""
    programs = node.directory / f"programs-{name}"
    programs.mkdir(exist_ok=True)
    for program in BIN_DIR.iterdir():
        (programs / program.name).unlink(missing_ok=True)
        if program.name != name:
            (programs / program.name).symlink_to(program)
    if script is not None:
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)
    node.cluster = replace(node.cluster, bin_dir=programs)
    node.reset_replica()
    try:
        yield
    finally:
        node.cluster.bin_dir = BIN_DIR
