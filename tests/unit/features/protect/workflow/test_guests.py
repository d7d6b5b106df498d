"""What ``hasys protect GUEST`` says about the nodes of the new group."""

from hasys.features.protect.workflow.guests import warn_of_other_sites
from tests.support.cli.simulated_cluster import simulated_cluster
from tests.support.messages import has_message


def test_warning_says_that_the_guest_keeps_its_addresses_at_another_site() -> None:
    with simulated_cluster() as cluster:
        assert cluster.complete(warn_of_other_sites(cluster.client, ["n1", "n2"])) == []
        (warning,) = cluster.complete(warn_of_other_sites(cluster.client, ["n1", "n2", "dr"]))
    assert has_message(warning, "guest.other_site", nodes="dr", options="--node n1 --node n2")
