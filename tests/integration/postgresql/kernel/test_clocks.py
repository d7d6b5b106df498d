"""Test that clock jumps cost neither the synchronous standby nor an acknowledged commit.

hasys does not read the wall clock, but PostgreSQL uses it to time out replication connections.
"""

from dataclasses import replace
from pathlib import Path

import anyio
import pytest

from tests.integration.postgresql.kernel.environment import BIN_DIR, Environment, Node

FAKETIME_LIBRARY = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.anyio,
    pytest.mark.skipif(FAKETIME_LIBRARY is None, reason="needs Debian's package faketime: make postgresql"),
]
COMMIT_TIMEOUT_SECONDS = 3.0
"""The longest time that a commit may take."""


def install_fake_clock(node: Node, directory: Path) -> Path:
    """Give the node's server its own clock, and return the file that holds the clock's offset in seconds."""
    programs, clock = directory / f"programs-{node.name}", directory / f"clock-{node.name}"
    programs.mkdir()
    for program in BIN_DIR.iterdir():
        (programs / program.name).symlink_to(program)
    (programs / "postgres").unlink()
    (programs / "postgres").write_text(
        f"#!/bin/sh\nexport LD_PRELOAD={FAKETIME_LIBRARY} FAKETIME_TIMESTAMP_FILE={clock} FAKETIME_NO_CACHE=1\n"
        f'export DONT_FAKE_MONOTONIC=1\nexec {BIN_DIR}/postgres "$@"\n'
    )
    (programs / "postgres").chmod(0o755)
    clock.write_text("+0\n")
    node.cluster = replace(node.cluster, bin_dir=programs)
    return clock


async def test_clock_jump_does_not_drop_the_sync_standby(env: Environment) -> None:
    clocks = {}
    for node in env.nodes:
        await node.power_off()
        clocks[node.name] = install_fake_clock(node, env.directory)
        node.reset_replica()
    await env.settle()
    standby_name, row = env.store.record.partner, 0
    for node in (env.primary, env.sync_standby):
        for offset in ("+3600", "-3600", "+86400"):
            clocks[node.name].write_text(f"{offset}\n")
            deadline = anyio.current_time() + 2
            while anyio.current_time() < deadline:
                row += 1
                with anyio.fail_after(COMMIT_TIMEOUT_SECONDS):
                    await env.primary.query("insert into r values ($1)", row)
    assert env.store.record.partner == standby_name
    former = env.primary
    await former.power_off()
    await env.promote(env.sync_standby)
    assert len(await env.primary.rows()) == row
    await former.start_standby()
