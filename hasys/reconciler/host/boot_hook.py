"""Run the common start, a command that each node runs once per boot before it may take any role.

The command is configured as ``commonStart`` in node.yaml. The agent does not connect to the guard until the command has
finished, so until then the node is not ready and is assigned no group.
"""

import logging
from collections.abc import Callable

import anyio

from hasys.config import BootCommand
from hasys.model.coded_messages import concat
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import last_line
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.process import CommandSpec

log = logging.getLogger(__name__)

RECORD_GROUP, RECORD_NAME = ".common", "start"
RETRY_SECONDS = 10.0
"""The delay before a failed common start is retried."""


async def run_common_start(
    spec: BootCommand,
    cgroup: Cgroup,
    records: RuntimeRecords,
    outputs: OutputFiles,
    record_event: Callable[[str, str], None],
    get_current: Callable[[], BootCommand | None] | None = None,
) -> None:
    """Run the node's boot hook (``commonStart``) once per boot, and return when the node may take roles.

    ``record_event`` takes a reason and a cause. Processes that the command leaves behind stay in
    ``cgroup``, which is never fenced. A retry uses the hook from ``get_current``, which a user may have corrected.
    """
    if records.read(RECORD_GROUP, RECORD_NAME) is not None:
        return
    has_failed = False
    while True:
        cause = await run_node_command(spec.command, spec.timeout, cgroup, outputs, RECORD_NAME)
        if not cause:
            if has_failed:
                record_event("ProblemResolved", "CommonStartFailed")
            break
        log.error("common start: %s", cause)
        record_event("CommonStartFailed", cause)
        has_failed = True
        if spec.continue_on_failure:
            break
        await anyio.sleep(RETRY_SECONDS)
        if (current := get_current() if get_current else spec) is None:
            record_event("ProblemResolved", "CommonStartFailed")
            return
        spec = current
    await anyio.sleep(spec.wait)
    records.write(RECORD_GROUP, RECORD_NAME, {"command": list(spec.command)})


def skip_for_this_boot(records: RuntimeRecords) -> None:
    """Keep a new hook from running at a restart of the agent, when the node may already have groups."""
    records.write(RECORD_GROUP, RECORD_NAME, {"command": []})


async def run_node_command(
    command: tuple[str, ...], timeout: float, cgroup: Cgroup, outputs: OutputFiles, name: str
) -> str:
    """Run a command from node.yaml for at most ``timeout`` seconds. Return why it failed, or "" on success."""
    file = outputs.ensure_file(RECORD_GROUP, name)
    try:
        result = await script_runner.run(
            CommandSpec(command), cgroup, output_files.pipe_path(file), timeout, keep_children=True
        )
    except HasysError as e:
        return str(e)
    outputs.drain_pipe_to_file(file)
    if result.code == 0:
        return ""
    line = last_line(output_files.tail(file))
    return concat(result.cause, ": " + line if line else "")
