"""Commands that the conformance tests submit to an engine, and queries of its state."""

from hasys.store.interfaces import ApplyResult, ConsensusEngine
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Command, Mutation
from tests.conformance.harnesses import (
    EngineHarness,
    RunningMember,
    wait_until,
)
from tests.support import waiting

TIMEOUT = waiting.LIMIT_SECONDS


def make_group(name: str, *nodes: str) -> pb.Object:
    obj = pb.Object()
    obj.group.metadata.name = name
    for node in nodes or ("n1", "n2"):
        obj.group.spec.nodes.add(name=node)
    return obj


def encode_command(name: str, *mutations: Mutation) -> bytes:
    return bytes(Command(id=name, actor="test", mutations=mutations).SerializeToString())


async def put_group(engine: ConsensusEngine, name: str) -> ApplyResult:
    return await engine.propose(encode_command(f"put {name}", Mutation(put_spec=make_group(name))), timeout=TIMEOUT)


def group_names(member: RunningMember) -> list[str]:
    return [obj.group.metadata.name for obj in member.machine.list("Group")]


async def wait_until_applied(harness: EngineHarness, index: int) -> None:
    await wait_until(harness, lambda: all(s.engine.status().applied_index >= index for s in harness.members.values()))
