"""Follow the guide that finds an OCF agent and writes its manifest, with the agents of this host."""

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import until
from tests.e2e.manual.lab_shells import LabShells
from tests.e2e.manual.reader import Reader
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page("advanced/ocf.md", "List the agents", "Read the parameters", "Write the manifest")
def test_manifest_from_the_metadata_of_an_agent(request: pytest.FixtureRequest) -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(group_manifest("web") + address_manifest("10.77.0.100/24"))
        active = cluster.machine(cluster.wait_running("web"))
        page = Reader(LabShells(cluster), "advanced/ocf.md", request.node.get_closest_marker("page").args[1:])
        page.run_through("--dry-run", status=1)
        page.run_rest()
        page.assert_finished()
        until((active.root / "run/web-data").is_symlink, 30, "the agent to create the link")
