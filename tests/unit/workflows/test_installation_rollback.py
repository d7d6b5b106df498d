"""Test which node gets the service back after a failed installation."""

import pytest

from hasys.api.schema.kinds import Ref
from hasys.model.service_protection import Handback
from hasys.workflows.installation.rollback import Undo, _with_current_holder
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.workflows.manifests import group_manifest, manifest

FILES = Ref("ReplicatedDirectory", "web", "files")


@pytest.mark.parametrize(
    ("n1_replica", "reachable", "holder"),
    [
        pytest.param("in sync", "n1 n2", "n1", id="in sync"),
        pytest.param("rebooted", "n1 n2", "n2", id="rebooted"),
        pytest.param("rebooted", "n1", "n1", id="rebooted and alone"),
        pytest.param("deleted", "n1", "n1", id="directory already deleted"),
    ],
)
def test_holder_after_a_failover_to_n2(
    simulation: SimulatedCluster, n1_replica: str, reachable: str, holder: str
) -> None:
    simulation.apply(group_manifest("web"), manifest(FILES.kind, FILES.name, "web", path="/srv/data"))
    simulation.operate("Switchover", group="web", node="n2")
    simulation.operate("Stop", group="web")
    group = simulation.group("web")
    assert (group.status.directories.writer, set(group.status.directories.members)) == ("n2", {"n1", "n2"})
    if n1_replica == "deleted":
        simulation.complete(simulation.admin.delete(FILES))
        simulation.sleep(2)
        assert FILES not in simulation.objects("web")
    simulation.nodes.hang()
    if n1_replica == "rebooted":
        with simulation.nodes.editing(FILES) as status:
            status.copies["n1"].directory.life = "b2.1"
    if "n2" not in reachable:
        simulation.nodes.cut_power("n2", boots=False)
    simulation.sleep(5)
    undo = Undo(Handback("web", "n1", ("n1", "n2"), directories=("/srv/data",)), {"n1": ()}, (), has_managed_data=False)
    assert simulation.complete(_with_current_holder(simulation.client, undo, group)).handback.holder == holder
