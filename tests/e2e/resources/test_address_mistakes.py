"""Test the errors for a virtual IP that is already in use or that names an interface by its alternative name."""

import pytest

from hasys.lab.cluster import CommandFailed, address_manifest, group_manifest, group_of
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.slow]

CONFLICTING_ADDRESS = "10.77.0.100/24"


def test_status_and_apply_explain_address_misconfiguration() -> None:
    with Lab() as lab:
        cluster = Cluster(lab, profile="wan")
        cluster.start()
        printer = lab.machine("printer", 99)
        printer.run("ip", "addr", "add", CONFLICTING_ADDRESS, "dev", "eth0")
        for name in cluster.nodes:
            cluster.machine(name).run("ip", "link", "property", "add", "dev", "eth1", "altname", "uplink")
        cluster.wait_ready(60)

        manifest = group_manifest() + address_manifest(CONFLICTING_ADDRESS)
        cluster.machine("n2").run("ip", "addr", "add", "10.77.0.102/24", "dev", "eth0")
        for address, owner in (
            (CONFLICTING_ADDRESS, printer.mac()),
            (f"{printer.address6()}/64", printer.mac()),
            ("10.77.0.102/24", "n2"),
        ):
            with pytest.raises(CommandFailed, match=f"spec.address: .*{owner}"):
                cluster.apply(group_manifest() + address_manifest(address))
        assert not cluster.status().get("groups")
        printer.run("ip", "addr", "del", CONFLICTING_ADDRESS, "dev", "eth0")
        cluster.apply(manifest)
        cluster.wait_running("web", timeout=30)

        printer.run("ip", "addr", "add", CONFLICTING_ADDRESS, "dev", "eth0")
        status = cluster.wait(lambda s: group_of(s, "web")["phase"] == "Degraded", 30, "the conflict in status")
        assert printer.mac() in group_of(status, "web")["reason"]
        printer.run("ip", "addr", "del", CONFLICTING_ADDRESS, "dev", "eth0")
        cluster.wait_running("web", timeout=30)

        cluster.apply(manifest.replace("eth0", "uplink"))
        advice = english("virtual_ip.alternative_name", name="uplink", interface="eth1")
        cluster.wait(lambda s: advice in group_of(s, "web")["reason"], 30, "the interface's real name in status")
