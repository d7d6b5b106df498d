"""Tests for quorum overrides: which user may start one, on which machine, and after which warning."""

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.config import NodeConfig
from hasys.guard.client import GuardClient
from hasys.guard.protocol import EndOverride
from hasys.model.errors import HasysError, NoMajority, Refused, Unreached
from hasys.node.recovery import quorum_override
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message, pattern, starts_with_message

NO_MAJORITY = NoMajority("no majority: 1 of 3 voters see each other (this one)")


@pytest.fixture
def no_quorum(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cluster_dir: Path, simulated: SimulatedCluster) -> Path:
    """Simulate root on the node itself in a cluster without a majority. Return the run directory."""
    simulated.apply(WEB_MANIFEST)
    simulated.fail_requests(NO_MAJORITY)
    (tmp_path / "guard.sock").touch()
    monkeypatch.setenv("HASYS_CONTEXT", str(cluster_dir / "client"))
    monkeypatch.setenv("HASYS_RUN", str(tmp_path))
    monkeypatch.setattr("hasys.cli.commands.quorum_override.os.geteuid", lambda: 0)
    return tmp_path


RESOLVE = ("resolve", "web", "--node", "n1", "--role", "active")


def test_override_on_another_machine_names_the_node_to_run_it_on(hasys: Run, no_quorum: Path) -> None:
    (no_quorum / "guard.sock").unlink()
    result = hasys("failover", "web", "--force", "--to", "n1", "--yes")
    assert result.exit_code == 1
    assert has_message(result.stderr, "cli_failover.no_local_guard", node="n1")


def test_unreachable_cluster_exits_with_3_on_another_machine(
    hasys: Run, no_quorum: Path, simulated: SimulatedCluster
) -> None:
    (no_quorum / "guard.sock").unlink()
    simulated.fail_requests(Unreached("no server reached"))
    assert hasys(*RESOLVE, "--yes").exit_code == 3


def test_override_requires_root(hasys: Run, no_quorum: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.cli.commands.quorum_override.os.geteuid", lambda: 1000)
    result = hasys(*RESOLVE, "--yes")
    assert result.exit_code == 1
    assert has_message(result.stderr, "cli_failover.override_needs_root")


def test_override_without_terminal_requires_yes_and_warns_of_the_risk(hasys: Run, no_quorum: Path) -> None:
    result = hasys(*RESOLVE)
    assert result.exit_code == 1
    assert has_message(result.stderr, "cli_failover.override_warning", group="web", node="n1")
    assert "both sides serve the same address" in " ".join(result.stderr.split())
    assert has_message(result.stderr, "cli_failover.not_confirmed")


def test_override_states_the_loss_of_quorum_once(hasys: Run, no_quorum: Path) -> None:
    first_line = hasys("failover", "web", "--force", "--to", "n1").stderr.splitlines()[0]
    assert first_line == english("cli_failover.no_majority", cause="1 of 3 voters see each other (this one)")


def test_override_reports_unresponsive_guard(hasys: Run, no_quorum: Path) -> None:
    result = hasys(*RESOLVE, "--yes")
    assert result.exit_code == 1
    assert has_message(result.stderr, "guard_client.cannot_connect")


@pytest.mark.parametrize(
    "command", ["maintenance on --failover-only web", "switchover web", "maintenance on --evacuate n1", "apply -f -"]
)
def test_other_commands_are_refused_in_one_line_without_quorum(hasys: Run, no_quorum: Path, command: str) -> None:
    group = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: web}\nspec: {nodes: [{name: n1}]}\n"
    result = hasys(*command.split(), text=group)
    assert result.exit_code == 1
    assert result.stderr.startswith("hasys: no majority: ")
    assert result.stderr.count("\n") == 1


@pytest.mark.parametrize("error", [NO_MAJORITY, Unreached("no server reached")])
@pytest.mark.parametrize("args", [RESOLVE, ("failover", "web", "--force", "--to", "n1")])
def test_override_is_not_started_when_operation_was_stored(
    hasys: Run,
    no_quorum: Path,
    simulated: SimulatedCluster,
    monkeypatch: pytest.MonkeyPatch,
    args: tuple[str, ...],
    error: HasysError,
) -> None:
    overrides: list[object] = []
    monkeypatch.setattr(
        "hasys.cli.commands.quorum_override.override_quorum", lambda request, _: overrides.append(request)
    )
    simulated.fail_requests(error, api.WatchRequest)
    result = hasys(*args, "--yes")
    assert len(simulated.operations()) == 1
    assert result.exit_code == 4
    assert not overrides
    simulated.fail_requests(error)
    hasys(*args, "--yes")
    assert len(simulated.operations()) == len(overrides) == 1, "one that could not be stored is"


class FakeFarmGuard:
    """The guard of a node that may hold its own instance of the farm ``web``, and the farm itself."""

    def __init__(self, *held: str) -> None:
        self.held, self.overridden = {*held}, list[str]()

    async def status(self) -> dict[str, object]:
        groups = [{"group": group, "permitted": True} for group in sorted({*self.held, *self.overridden})]
        return {"groups": groups, "oaths": [{"group": group} for group in self.overridden], "reports": []}

    async def start_override(self, group: str, epoch: int, cause: str) -> int:
        if group not in self.held:
            self.overridden.append(group)
        return epoch

    async def submit(self, request: EndOverride) -> None:
        self.overridden.remove(request.group)


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("held", "overridden", "code"),
    [
        ((), ["web@n1", "web"], "local_override.started"),
        (("web@n1",), ["web"], "local_override.started"),
        (("web@n1", "web"), [], "local_override.farm_started"),
    ],
)
async def test_farm_override_includes_the_nodes_own_instance(
    held: tuple[str, ...], overridden: list[str], code: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    farm = pb.Group(metadata=pb.Metadata(name="web"), spec=pb.GroupSpec(mode=pb.GroupSpec.Farm))
    monkeypatch.setattr(quorum_override, "_load_cached_group", lambda request, config: farm)
    guard, request = FakeFarmGuard(*held), quorum_override.OverrideRequest("web", "n1", True, "", True, 1.0)
    output = await quorum_override._start_override(request, cast("GuardClient", guard), cast("NodeConfig", None))
    assert starts_with_message(output, code, node="n1", group="web")
    assert guard.overridden == overridden
    if overridden:
        assert await quorum_override._end_override(request, cast("GuardClient", guard)) == english(
            "local_override.ended", node="n1", group="web"
        )
    assert guard.overridden == []


@pytest.mark.anyio
async def test_override_is_refused_for_a_database_that_cannot_be_promoted(monkeypatch: pytest.MonkeyPatch) -> None:
    database = pb.Object(postgresql=pb.PostgreSQL(metadata=pb.Metadata(name="server", group="db")))
    monkeypatch.setattr(quorum_override, "_load_cached_group", lambda request, config: pb.Group())
    monkeypatch.setattr(persistent_object_cache, "read_objects", lambda config: [database])
    guard, config = FakeFarmGuard(), cast("NodeConfig", SimpleNamespace(policy=""))
    request = quorum_override.OverrideRequest("db", "n1", True, "", True, 1.0, accept_loss=True)
    with pytest.raises(Refused, match=pattern("local_override.database_needs_majority", group="db")):
        await quorum_override._start_override(request, cast("GuardClient", guard), config)
    assert guard.overridden == []


@pytest.mark.anyio
@pytest.mark.parametrize("phase", ["Pausing", "TakingOver", "Detaching", "Resuming", "Reverted"])
async def test_override_is_refused_for_a_group_that_another_manager_may_run(
    phase: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = pb.Group(status=pb.GroupStatus(adoption=pb.Adoption(product="keepalived", phase=phase)))
    monkeypatch.setattr(quorum_override, "_load_cached_group", lambda request, config: group)
    guard, request = FakeFarmGuard(), quorum_override.OverrideRequest("web", "n1", True, "", True, 1.0)
    with pytest.raises(Refused, match=pattern("local_override.handover", group="web")):
        await quorum_override._start_override(request, cast("GuardClient", guard), cast("NodeConfig", None))
    assert guard.overridden == []
