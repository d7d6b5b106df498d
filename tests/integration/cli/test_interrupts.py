"""Tests for the signals and the lost output of a multi-step command, in a real process."""

import os
import pty
import signal
import subprocess
import sys

import pytest

from tests import ROOT

COMMAND = """
import asyncio, signal, sys, click
from hasys.cli.interrupts import multi_step
from hasys.util import grpc_event_loop
from hasys.util.cancellation import finish_despite_cancellation

async def step(name):
    click.echo(name)
    for number in sys.argv[2:]:
        signal.raise_signal(int(number))
    for _ in range(3):
        await asyncio.sleep(0)
    print(name, file=sys.stderr)

async def work():
    try:
        await step("finished")
    except asyncio.CancelledError:
        await finish_despite_cancellation(step("undone"))
        raise

signal.signal(signal.SIGHUP, signal.SIG_DFL)
signal.signal(signal.SIGINT, signal.SIG_IGN)  # as in a background job
with multi_step(on_hangup=sys.argv[1]):
    grpc_event_loop.run(work())
"""


@pytest.mark.parametrize(
    ("on_hangup", "signals", "expected"),
    [
        pytest.param("interrupt", [], ("finished", 0), id="ssh without a terminal"),
        pytest.param("interrupt", [signal.SIGHUP], ("undone", -signal.SIGHUP), id="hangup undoes"),
        pytest.param("finish", [signal.SIGHUP], ("finished", 0), id="hangup is ignored"),
        pytest.param("interrupt", [signal.SIGTERM, signal.SIGHUP], ("undone", -signal.SIGTERM), id="logind"),
    ],
)
def test_command_finishes_or_is_undone_after_its_output_is_lost(
    on_hangup: str, signals: list[int], expected: tuple[str, int]
) -> None:
    reader, writer = pty.openpty() if signals else os.pipe()
    os.close(reader)
    with open(writer, "wb") as output:
        argv = [sys.executable, "-c", COMMAND, on_hangup, *map(str, signals)]
        result = subprocess.run(
            argv, cwd=ROOT, stdout=output, stderr=subprocess.PIPE, text=True, timeout=100, check=False
        )
    assert (result.stderr.strip(), result.returncode) == expected
