"""The doctor knows the ports that replicated databases and volumes need in a firewall."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.cli.dataports import ports_of
from hasys.postgresql import cluster
from hasys.v1 import objects_pb2 as pb

RESOURCE = (
    "resource r0 {\n on a {\n  address ipv4 192.0.2.1:7790;\n }\n on b {\n  address ipv6 [2001:db8::2]:7790;\n }\n}\n"
)


def test_the_ports_of_this_nodes_groups_are_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "find", lambda name: SimpleNamespace(port={"15/shop": 5433}[name]))
    (tmp_path / "r0.res").write_text(RESOURCE)
    group, database, volume = pb.Object(), pb.Object(), pb.Object()
    group.group.metadata.name = database.postgresql.metadata.group = volume.replicated_volume.metadata.group = "db"
    group.group.spec.nodes.add(name="n1")
    database.postgresql.spec.cluster, volume.replicated_volume.spec.drbd_resource = "15/shop", "r0"
    assert set(ports_of([group, database, volume], "n1", tmp_path)) == {5433, 7790}
    assert set(ports_of([group, database, volume], "n3", tmp_path)) == set()
