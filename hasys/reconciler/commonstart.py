"""The common start: what every node runs once per boot, before it may have any role (node.yaml: ``commonStart``).

Until it is over the agent does not introduce itself to the guard, so the node is not ready and gets no group.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

import anyio

from hasys.config import CommonStart
from hasys.model.errors import HasysError
from hasys.resources import output, scripts
from hasys.resources.cgroup import Cgroup
from hasys.resources.output import OutputFiles
from hasys.resources.process import CommandSpec
from hasys.resources.records import RuntimeRecords

log = logging.getLogger(__name__)

RECORD_GROUP, RECORD_NAME = ".common", "start"
RETRY_SECONDS = 10.0
"""Seconds until a common start that failed is tried again."""


async def run_common_start(
    spec: CommonStart, cgroup: Cgroup, records: RuntimeRecords, outputs: OutputFiles, on_failure: Callable[[str], None]
) -> None:
    """Run it, unless it was done since the machine booted; returns when roles may begin. ``on_failure`` hears each failure.

    What it leaves running stays in ``cgroup``, which no fence touches.
    """
    if records.read(RECORD_GROUP, RECORD_NAME) is not None:
        return
    while True:
        cause = await run_node_command(spec.command, spec.timeout, cgroup, outputs, RECORD_NAME)
        if not cause:
            break
        log.error("common start: %s", cause)
        on_failure(cause)
        if spec.continue_on_failure:
            break
        await anyio.sleep(RETRY_SECONDS)
    await anyio.sleep(spec.wait)
    records.write(RECORD_GROUP, RECORD_NAME, {"command": list(spec.command)})


async def run_node_command(
    command: tuple[str, ...], timeout: float, cgroup: Cgroup, outputs: OutputFiles, name: str
) -> str:
    """Run a command of this node's own, with at most ``timeout`` seconds. Why it failed; "" when it did not."""
    file = outputs.ensure_file(RECORD_GROUP, name)
    try:
        result = await scripts.run(CommandSpec(command), cgroup, output.pipe_path(file), timeout, keep_children=True)
    except HasysError as e:
        return str(e)
    outputs.drain(file)
    if result.code == 0:
        return ""
    last_line = output.last_line(file)
    return f"{result.cause}{': ' + last_line if last_line else ''}"
