"""Tests that the doctor finds the firewall ports that replicated databases and volumes need."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.node.doctor.replication_port_lookup import resource_ports
from hasys.resources.postgresql import local_instance_discovery
from hasys.v1 import objects_pb2 as pb

DRBD_RESOURCE = (
    "resource r0 {\n on a {\n  address ipv4 192.0.2.1:7790;\n }\n on b {\n  address ipv6 [2001:db8::2]:7790;\n }\n}\n"
)


def test_ports_are_found_only_for_groups_of_this_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        local_instance_discovery, "find_cluster", lambda name: SimpleNamespace(port={"15/shop": 5433}[name])
    )
    (tmp_path / "r0.res").write_text(DRBD_RESOURCE)
    group, database, volume = pb.Object(), pb.Object(), pb.Object()
    group.group.metadata.name = database.postgresql.metadata.group = volume.replicated_volume.metadata.group = "db"
    group.group.spec.nodes.add(name="n1")
    database.postgresql.spec.cluster, volume.replicated_volume.spec.drbd_resource = "15/shop", "r0"
    assert set(resource_ports([group, database, volume], "n1", tmp_path)) == {5433, 7790}
    assert set(resource_ports([group, database, volume], "n3", tmp_path)) == set()
