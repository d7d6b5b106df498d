"""Backups and a node configuration for the tests of restore."""

import secrets
from pathlib import Path

import pytest

from hasys.config import Member, NodeConfig
from hasys.store.backup_restore import Backup
from hasys.store.cluster_and_node_object_updates import build_object_sync_command
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.v1.api_pb2 import BackupHeader
from tests.support.certs import issue, make_ca
from tests.support.ports import free_ports

TERM, EPOCH = 7, 4


@pytest.fixture
def config(tmp_path: Path) -> NodeConfig:
    files = issue(make_ca(), tmp_path / "pki", "n1", ips=("127.0.0.1",))
    ports = free_ports(6)
    members = (
        Member("n1", "Voter", ("127.0.0.1",), *ports[:3]),
        Member("n2", "Voter", ("127.0.0.1",), *ports[3:]),
    )
    return NodeConfig(
        path=tmp_path / "node.yaml", cluster="demo", cluster_id="test-cluster", name="n1", members=members,
        profile="default", ca=files.ca, certificate=files.certificate, key=files.key, lease_secret=tmp_path / "x",
        node_secret=tmp_path / "x", data_dir=tmp_path / "data", run_dir=tmp_path / "run",
    )  # fmt: skip


def make_backup(config: NodeConfig) -> Backup:
    """Return the backup of a store with one group that ran on n2."""
    machine = ClusterStateMachine()
    command = build_object_sync_command(config, machine)
    assert command is not None
    machine.apply(10, command.SerializeToString())
    spec = pb.Object()
    spec.group.metadata.name = "web"
    spec.group.spec.nodes.add(name="n2")
    status = pb.Object()
    status.CopyFrom(spec)
    status.group.status.assignment.node, status.group.status.assignment.epoch = "n2", EPOCH
    record = pb.Copies(system="7", primary="n2", partner="n1", line=4, number=5, generation=9)
    status.group.status.copies["db"].CopyFrom(record)
    status.group.status.copies["data"].CopyFrom(record)
    volume = pb.Object()
    volume.replicated_volume.metadata.name, volume.replicated_volume.metadata.group = "data", "web"
    mutations = [
        store_pb2.Mutation(put_spec=spec),
        store_pb2.Mutation(put_status=status),
        store_pb2.Mutation(put_spec=volume),
    ]
    response = machine.apply(11, store_pb2.Command(id=secrets.token_hex(4), mutations=mutations).SerializeToString())
    assert store_pb2.Outcome.FromString(response).done
    data = machine.snapshot()
    header = BackupHeader(cluster="demo", cluster_id="test-cluster", resource_version=11, term=TERM, size=len(data))
    return Backup(header, data)
