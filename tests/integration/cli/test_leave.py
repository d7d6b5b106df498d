"""Tests for ``hasys node leave``, which reports every obstacle before it changes anything."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused
from hasys.resources.systemd_unit.upgrades import notes, packages
from hasys.resources.systemd_unit.upgrades.versions import Installed
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership.members import check_can_leave
from tests.support.cli.fixtures import Run
from tests.support.cli.real_cluster import STORES, RealCluster
from tests.support.messages import has_message, pattern


def members(**states: str) -> list[api.MemberView]:
    """Build member views from states such as ``n2="Silent"``. ``w`` is a witness and ``o`` is an observer."""
    roles = {"w": "Witness", "o": "Observer"}
    return [api.MemberView(name=n, role=roles.get(n, "Voter"), state=state) for n, state in states.items()]


def group(*nodes: str) -> pb.Group:
    return pb.Group(metadata=pb.Metadata(name="web"), spec=pb.GroupSpec(nodes=[pb.GroupNode(name=n) for n in nodes]))


HEALTHY_MEMBERS = members(n1="Leader", n2="Follower", w="Follower")


def test_one_of_two_nodes_with_witness_can_leave() -> None:
    check_can_leave("n2", HEALTHY_MEMBERS, [group("n1", "n2")], "")


@pytest.mark.parametrize(
    ("member_views", "groups", "policy", "code", "arguments"),
    [
        (members(n1="Leader", n2="Follower", w="Silent"), [], "", "member_workflow.would_lose_quorum", {"names": "w"}),
        (members(n2="Leader", w="Follower", x="Joining"), [], "", "member_workflow.would_lose_quorum", {"names": "x"}),
        (members(n2="Leader", w="Follower"), [], "", "member_workflow.only_server", {"node": "n2"}),
        (members(n2="Leader"), [], "", "member_workflow.only_server", {"node": "n2"}),
        (
            HEALTHY_MEMBERS,
            [group("n1", "n2"), group("n2")],
            "",
            "member_workflow.only_node_of_group",
            {"group": "web", "node": "n2"},
        ),
        (members(n1="Leader", n2="Follower"), [], "safe", "member_workflow.two_node_policy", {"policy": "safe"}),
    ],
)
def test_leave_that_would_harm_cluster_is_refused(
    member_views: list[api.MemberView], groups: list[pb.Group], policy: str, code: str, arguments: dict[str, object]
) -> None:
    with pytest.raises(Refused, match=pattern(code, **arguments)):
        check_can_leave("n2", member_views, groups, policy)


def test_leave_on_non_member_is_refused(hasys: Run) -> None:
    result = hasys("node", "leave", "--yes")
    assert (result.exit_code, has_message(result.stderr, "local_member.not_found")) == (1, True), result.output


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest, hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[RealCluster]:
    """Start a cluster of real stores on a machine without systemd."""
    monkeypatch.setattr("hasys.util.systemd.RUNTIME_DIR", tmp_path / "none")
    monkeypatch.setattr("hasys.node.installation.systemd_unit_installer.UNIT_DIR", tmp_path / "none")
    real_cluster = RealCluster(hasys, tmp_path / "c")
    real_cluster.init(getattr(request, "param", STORES))
    yield real_cluster
    real_cluster.close()


GROUP = """\
apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec: {nodes: [{name: n1}, {name: n2}], failover: {mode: Manual}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: web-ip, group: web}
spec: {address: 10.0.0.100/24, interface: {n1: eth0, n2: ens3}}
"""


@pytest.mark.slow
def test_leave_removes_node_from_groups_and_cluster_and_is_resumable(
    cluster: RealCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.run_ok("apply", "-f", "-", text=GROUP)
    args = ("node", "leave", "--yes", "--config", cluster.directory / "n2")
    assert has_message(cluster.run_refused(*args), "leave.still_running")
    assert cluster.states().keys() == {"n1", "w"}
    assert "n2" not in cluster.run_ok("config", "get", "group/web", "-o", "yaml")
    assert (cluster.directory / "n2").exists()
    cluster.kill("n2")
    drop_in_dir = tmp_path / "none" / "hasys-real-n2-agent.service.d"
    drop_in_dir.mkdir(parents=True)  # As ``systemctl edit`` does.
    with notes.editing(load(cluster.directory / "n2" / "node.yaml").data_dir, "uid") as own:
        own.group, own.copied_holds = "web", ("ledger",)
    monkeypatch.setattr(
        packages, "read_installed", lambda names: dict.fromkeys(names, Installed("1", "1", is_held=True))
    )
    output = cluster.run_ok(*args)
    assert has_message(output, "leave.removed_ca_kept")
    assert has_message(output, "upgrades.copies_stay", node="n2", command="apt-mark unhold ledger")
    assert not (cluster.directory / "n2").exists()
    assert not drop_in_dir.exists()


@pytest.mark.slow
def specs(cluster: RealCluster) -> dict[tuple[str, str], object]:
    """Return the specs of all objects. Statuses are omitted because they change on their own."""
    objects = yaml.safe_load_all(cluster.run_ok("config", "get", "all", "-o", "yaml"))
    return {(obj["kind"], obj["metadata"]["name"]): obj["spec"] for obj in objects if "spec" in obj}


def test_refused_leave_changes_nothing(cluster: RealCluster) -> None:
    cluster.run_ok("apply", "-f", "-", text=GROUP.replace("{name: n1}, ", "").replace("n1: eth0, ", ""))
    before = specs(cluster)
    assert has_message(
        cluster.run_refused("node", "leave", "--yes", "--config", cluster.directory / "n2"),
        "member_workflow.only_node_of_group",
        group="web",
        node="n2",
    )
    assert specs(cluster) == before
    assert cluster.run("node", "leave", "--config", cluster.directory / "n2").exit_code == 1, (
        "the command was not confirmed"
    )
    assert cluster.states().keys() == {"n1", "n2", "w"}


REPLICA_COMMAND = """\
apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec: {nodes: [{name: n1}, {name: n2}, {name: n3}]}
---
apiVersion: hasys/v1
kind: Command
metadata: {name: roles, group: web}
spec: {run: {command: [promote]}, standby: {command: [follow]}, standbyNeedsActive: true}
"""


@pytest.mark.slow
@pytest.mark.parametrize("cluster", [("n1", "n2", "n3")], indirect=True)
def test_third_voter_that_the_data_needs_stays_in_its_groups(cluster: RealCluster) -> None:
    cluster.wait_until(lambda: not cluster.run("apply", "-f", "-", text=REPLICA_COMMAND).exit_code, "the cluster level")
    before = specs(cluster)
    refusal = cluster.run_refused("node", "remove", "n3", "--update-groups")
    assert has_message(refusal, "api.removal_endangers_replica", node="n3")
    assert specs(cluster) == before
