"""Make calls with the code of release 0.3.0. test_node_steps.py runs this file with that release on the path.

The input has an expression and a node's output for each call. The result has the command that the old client sends,
and the output with which an old node would give the reply that this client has understood.
"""

import asyncio
import inspect
import json
import sys

from hasys.api.schema.operation_validation import drilled_groups, is_backup_drill
from hasys.model import (
    major_upgrade_steps,
    manager_protection,
    postgresql_restore,
    postgresql_settings,
    replica_rebuild,
    service_protection,
)
from hasys.node.volumes.step_command import STEPS
from hasys.util import dataclass_json
from hasys.v1 import objects_pb2 as pb
from hasys.workflows import job_steps, postgresql_lookup, postgresql_requests, service_steps
from hasys.workflows.volumes import remote_steps

MODELS = (
    major_upgrade_steps,
    manager_protection,
    postgresql_restore,
    postgresql_settings,
    replica_rebuild,
    service_protection,
)


def encode(value):
    return dataclass_json.encode(value).decode()


def recode(hint):
    return lambda text: encode(dataclass_json.decode(hint, text.encode()))


class OldClient:
    def __init__(self, output):
        self.output, self.command = output, []

    async def create_operation(self, spec):
        self.command = list(spec.command)
        return pb.Operation(status={"state": "Succeeded", "run": {"output": self.output}})

    async def volume(self, step, key="", /, **arguments):
        inspect.signature(STEPS[step]).bind(**arguments)
        reply = await remote_steps.run_remote_step(self, "n1", step, "", **arguments)
        return json.dumps({key: reply[key]} if key else reply or {})

    async def service(self, *arguments):
        return encode(await service_steps.run_service_step(self, "n1", *arguments))

    async def job(self, *arguments):
        return encode(await job_steps.run_job_step(self, "n1", *arguments, reason=""))

    async def database(self, *arguments, then=str):
        database = postgresql_lookup.Database(pb.Group(), pb.PostgreSQL(metadata={"group": "g", "name": "db"}), 27)
        return then(await postgresql_requests.request_on_node(self, database, "n1", *arguments))

    async def run(self, *command):
        self.command = command
        return self.output

    async def authorize(self, *command):
        spec = pb.OperationSpec(type="Run", command=command)
        return {"groups": drilled_groups(spec), "from_backup": is_backup_drill(spec)} if drilled_groups(spec) else None


async def main():
    names = {name: value for module in MODELS for name, value in vars(module).items()} | globals()
    results = {}
    for expression, output in json.load(sys.stdin).items():
        client = OldClient(output)
        reply = await eval(f"client.{expression}", names | {"client": client})
        results[expression] = client.command, reply
    json.dump(results, sys.stdout)


if __name__ == "__main__":
    asyncio.run(main())
