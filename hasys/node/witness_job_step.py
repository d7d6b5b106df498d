"""Run one job step on a witness, which has no agent, and report the result to the leader.

The witness's store starts this as ``python -m hasys.node.witness_job_step CONFIG OPERATION``.
"""

import argparse
import asyncio
import sys
from pathlib import Path

from hasys.api.client import Client, from_node_config
from hasys.api.schema.node_steps.replies import (
    Answer,
)
from hasys.api.schema.prose_fields import set_prose
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.node import jobs
from hasys.node.step_runner import run_step
from hasys.portable import IS_WINDOWS, needs_linux
from hasys.store.witness_jobs import is_pending_job_step
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


async def run(config: NodeConfig, name: str) -> None:
    """Run the operation if the leader confirms that it is pending. The local store may be replaying an old log."""
    async with Client(from_node_config(config)) as cluster:
        operation = (await cluster.get("Operation", name)).operation
        if not is_pending_job_step(operation, config.name):
            return
        as_answer = operation.spec.wants_reply
        result = pb.RunResult(exited=True)
        try:
            if IS_WINDOWS:
                raise needs_linux("hasys cluster patch")
            handlers = jobs.get_handlers(config)
            reply = await asyncio.to_thread(run_step, operation.spec.command, handlers, as_answer=as_answer)
        except HasysError as error:
            result.exit_code, reply = 1, Answer.of_error(error).encode() if as_answer else str(error)
        result.reply, result.output = (reply, "") if as_answer else ("", reply)
        set_prose(result, outcome=msg("job.exit_status", "exit status {status}", status=result.exit_code))
        await cluster.report(config.name, runs=[api.RunReport(operation=name, result=result)])


def main() -> int:
    parser = argparse.ArgumentParser(
        description="Run a step of 'hasys cluster patch' on a witness. For internal use only."
    )
    parser.add_argument("config", type=Path)
    parser.add_argument("operation")
    args = parser.parse_args()
    try:
        asyncio.run(run(load(args.config), args.operation))
    except HasysError as error:
        sys.stderr.write(f"{args.operation}: {error}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
