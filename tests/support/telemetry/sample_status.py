"""A sample status response of a running cluster."""

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


def sample_status() -> api.StatusResponse:
    """Return the status of two nodes and a witness, with one group that provides data for every metric."""
    cluster = api.ClusterView(name="demo", leader="n2", term=4, quorum=True, voters=3)
    times = {"median": 0.002, "p90": 0.004, "p99": 0.01, "longest": 0.05}
    cluster.commits.CopyFrom(api.CommitView(count=100, **{name: duration(time) for name, time in times.items()}))
    n1 = api.NodeView(name="n1", role="Voter", state="Ready")
    n1.lease.CopyFrom(api.LeaseView(valid=True, epoch=3, remaining=duration(0.85)))
    n1.guard.CopyFrom(api.GuardView(armed=True, lag=duration(0.001)))
    n1.figures.CopyFrom(mpb.NodeFigures(cpu=12.5, memory=50.0, processes=210))
    n1.figures.state_disk.CopyFrom(mpb.DiskSpace(free_bytes=50, total_bytes=100, free_inodes=5, total_inodes=10))
    n1.figures.traffic["eth0"].CopyFrom(mpb.TrafficFigures(received=1000.0, sent=10.0))
    n1.figures.connections.add(group="web", address="192.0.2.100", count=3)
    n1.figures.monitors.add(group="web", name="load", value=12.5, unit="%")
    group = api.GroupView(name="web", active="n1", epoch=7, phase="Running", redundant=True)
    group.failover_bound.CopyFrom(duration(1.4))
    group.nodes.update({"n1": "Active", "n2": "Standby"})
    group.resources.add(kind="VirtualIP", name="web-ip", node="n1", state="Running")
    data = group.resources.add(kind="ReplicatedDirectory", name="data", node="n1", state="Running")
    data.copies.add(node="n1", state="Writing")
    data.copies.add(node="n2", state="Joining", bytes_left=1000, rate=100.0)
    data.copies.add(node="dr1", state="Following").age.FromSeconds(20)
    database = group.resources.add(kind="PostgreSQL", name="pg", node="n1", state="Running").database
    database.replication, database.timeline, database.acknowledgements = "Synchronous", 2, 1
    archiver = pb.PostgreSQLArchiver(state="Failing", pending=3, last_time=Timestamp(seconds=1_700_000_000))
    database.replicas.add(
        node="n1", state="Primary", details=pb.PostgreSQLReplica(timeline=2, position=5000, archiver=archiver)
    )
    database.replicas[0].details.config.CopyFrom(pb.PostgreSQLConfig(shared=True, pending_restart=["shared_buffers"]))
    database.primary = "n1"
    database.replicas[0].details.slots.add(name="reports", type="logical", retained_bytes=3_000_000)
    database.replicas[0].details.slots.add(name="hasys_member_n2", type="physical", member="n2")
    backups = database.replicas[0].details.backup
    backups.has_read_repository = True
    backups.backups.add(finished=Timestamp(seconds=1_600_000_000), in_history=True)
    backups.backups.add(finished=Timestamp(seconds=1_700_000_000))
    database.replicas.add(node="n2", state="Unknown", lag=pb.PostgreSQLLag(flush_bytes=2000, time=duration(7)))
    balancer = group.resources.add(kind="LoadBalancer", name="shop", node="n1", state="Running")
    balancer.servers.update({"192.0.2.11:80": "", "192.0.2.12:80": "it drains"})
    group.monitors.add(name="load", node="n1", state="Ok", watches="cpu")
    group.backup.status.backups.add(time=Timestamp(seconds=1_700_000_000), size_bytes=4096, changed_share=0.25)
    group.drill.CopyFrom(
        pb.DrillReport(groups=["web"], node="n2", took=duration(4.3), began=Timestamp(seconds=1_700_000_000))
    )
    n2 = api.NodeView(name="n2", role="Voter", state="NotReady")
    witness = api.NodeView(name="w", role="Witness", state="Ready")
    return api.StatusResponse(cluster=cluster, nodes=[n1, n2, witness], groups=[group])
