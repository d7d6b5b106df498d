"""Test how an agent saves the steps of a policy change, and how the saved mode overrides node.yaml."""

from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import Member, NodeConfig
from hasys.config.arbiter import CREDENTIALS_FILE
from hasys.config.member_conversion import member_to_node_spec
from hasys.config.node_yaml_parser import load
from hasys.config.policy_mode import DISARMED, Mode, StepNumber
from hasys.config.state import records
from hasys.lease.policy_change import MAJORITY_MODE, SAFE_MODE, TOKENS_MODE, PolicyRecord
from hasys.model.errors import ConfigRefused
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.guard.policy_follower import PolicyFollower
from hasys.store import sealed_arbiter_files
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


class Node:
    """The node n1 of a cluster that began with the policy ``arbiter``."""

    def __init__(self, config: NodeConfig) -> None:
        self.config, self.cache = config, ObjectCache()
        self.cache.synced = True
        self.set_members(*config.members)
        self.reports: list[api_pb2.ConfirmPolicyStepRequest] = []
        self.follower = PolicyFollower(config, self.cache, self._apply_in_guard, self._confirm)

    def set_members(self, *members: Member) -> None:
        self.cache.nodes = {member.name: pb.Node(spec=member_to_node_spec(member)) for member in members}

    async def _apply_in_guard(self, number: StepNumber, is_arming: bool) -> None:
        assert load(self.config.path).policy_step == number, "the mode must be durable before the guard follows it"

    async def _confirm(self, request: api_pb2.ConfirmPolicyStepRequest) -> None:
        self.reports.append(request)

    async def follow(self, record: PolicyRecord | None) -> NodeConfig:
        """Let the agent see a record, and return the settings with which the node would start now."""
        self.cache.policy = record
        await self.follower._send()
        return load(self.config.path)


@pytest.fixture
def node(hasys: Run, tmp_path: Path) -> Node:
    nodes = ("--node", "n1=192.0.2.11", "--node", "n2=192.0.2.12")
    result = hasys(
        "init", "--cluster", "c", *nodes, "--policy", "arbiter", "--arbiter", "/dev/a", "--save-to", tmp_path / "c"
    )
    assert result.exit_code == 0, result.output
    return Node(load(tmp_path / "c" / "n1"))


async def test_saved_mode_overrides_node_yaml_and_never_goes_back(node: Node) -> None:
    text = node.config.path.read_text()
    config = await node.follow(PolicyRecord(Mode("arbiter", DISARMED), 1, Mode("arbiter")))
    assert (config.policy, str(config.arbiter), config.mode.stage) == ("arbiter", "/dev/a", DISARMED)
    assert [(report.step, report.obstacle) for report in node.reports] == [(1, "")]
    assert (await node.follow(PolicyRecord(MAJORITY_MODE, 5))).arbiter is None
    assert (await node.follow(PolicyRecord(SAFE_MODE, 2))).policy == ""
    assert (await node.follow(None)).policy == ""
    assert node.config.path.read_text() == text


@pytest.mark.parametrize(
    ("record", "policy", "absent"),
    [
        (PolicyRecord(TOKENS_MODE, 2, target=SAFE_MODE, member="w"), "safe", ""),
        (PolicyRecord(TOKENS_MODE, 2, absent="n2", pair=frozenset({"n1"})), "safe", "n2"),
        (PolicyRecord(TOKENS_MODE, 2, absent="n1", pair=frozenset({"n2"})), "", ""),
    ],
)
async def test_node_keeps_its_third_voter_while_the_cluster_has_tokens(
    hasys: Run, tmp_path: Path, record: PolicyRecord, policy: str, absent: str
) -> None:
    members = ("--node", "n1=192.0.2.11", "--node", "n2=192.0.2.12", "--witness", "w=192.0.2.13")
    assert hasys("init", "--cluster", "c", *members, "--save-to", tmp_path / "c").exit_code == 0
    node = Node(load(tmp_path / "c" / "n1"))
    config = await node.follow(record)
    assert (config.members, config.policy, config.absent_voter) == (node.config.members, policy, absent)


@pytest.mark.parametrize("step", [2, 5])
async def test_node_that_took_other_steps_as_a_survivor_asks_for_a_later_one(node: Node, step: int) -> None:
    await node.follow(PolicyRecord(SAFE_MODE, 5))
    assert (await node.follow(PolicyRecord(Mode("arbiter"), step))).policy == "safe"
    assert node.reports[-1].obstacle, "the request must not confirm a step"
    assert (await node.follow(PolicyRecord(Mode("arbiter"), node.reports[-1].step))).policy == "arbiter"


async def test_step_is_not_confirmed_while_a_replica_record_is_unreported(node: Node) -> None:
    node.follower.find_obstacle = lambda: "unreported"
    assert (await node.follow(PolicyRecord(SAFE_MODE, 2, Mode("arbiter", DISARMED)))).policy == "safe"
    assert not node.reports


async def test_backup_from_before_the_first_change_brings_the_policy_of_node_yaml_back(node: Node) -> None:
    await node.follow(PolicyRecord(MAJORITY_MODE, 5))
    node.cache.cluster_generation = 1
    assert str((await node.follow(None)).arbiter) == "/dev/a"


async def test_peer_that_node_yaml_does_not_know_is_saved(node: Node) -> None:
    n3 = Member("n3", "Voter", ("192.0.2.14",))
    node.set_members(node.config.me, n3)
    assert (await node.follow(PolicyRecord(SAFE_MODE, 6))).members == (node.config.me, n3)


async def test_credentials_of_a_bucket_are_installed_when_the_node_begins_to_use_it(node: Node) -> None:
    sealed = sealed_arbiter_files.seal(node.config, {CREDENTIALS_FILE: "secret"})
    bucket = Mode("arbiter", "", {"arbiter": "s3://bucket?endpoint=https://s3.example.com"}, sealed)
    await node.follow(PolicyRecord(SAFE_MODE, 2))
    await node.follow(PolicyRecord(replace(bucket, stage=DISARMED), 3))
    file = node.config.path.with_name(CREDENTIALS_FILE)
    assert (file.read_text(), file.stat().st_mode & 0o777) == ("secret", 0o600)


@pytest.mark.parametrize("content", ["", "[]", '{"step": 1}', "[" * 100_000], ids=range(4))
async def test_damaged_mode_file_is_refused_instead_of_falling_back_to_node_yaml(node: Node, content: str) -> None:
    await node.follow(PolicyRecord(SAFE_MODE, 2))
    for file in (node.config.mode_file, records.copy_path(node.config.mode_file)):
        file.write_text(content)
    with pytest.raises(ConfigRefused, match=pattern("node_config.mode_file_unreadable")):
        load(node.config.path)
