"""The README's cluster, which is the default of end-to-end tests: two nodes under the policy ``gateway``."""

from collections.abc import Callable

from hasys.lab.cluster import READY
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.router import GATEWAY_OPTIONS, Router


class GatewayCluster(Cluster):
    """The nodes n1 and n2, and their router."""

    def __init__(self, lab: Lab, profile: str = "default") -> None:
        self.router = Router(lab)
        super().__init__(lab, witness=None, profile=profile, options=GATEWAY_OPTIONS)


def start_pair(
    lab: Lab, *, profile: str = "default", before_start: Callable[[Cluster], None] = lambda _: None
) -> GatewayCluster:
    """Return the pair once both nodes are ready. ``before_start`` is called after ``hasys init``."""
    cluster = GatewayCluster(lab, profile)
    before_start(cluster)
    cluster.start()
    cluster.wait_ready(2 * READY)
    return cluster
