"""Make two nodes adopt the TTL of an applied Cluster for their takeovers (docs/development/architecture/pairs.md)."""

import math
from collections.abc import Iterable, Sequence
from copy import deepcopy
from dataclasses import replace

from hasys.api.schema.errors import Fault, Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import timing_of
from hasys.lease.policy_change import PolicyRecord
from hasys.model.coded_messages import msg
from hasys.model.detection import needs_agreed_ttl
from hasys.model.timing import Timing
from hasys.store import cluster_policy
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation


def ttl_for_mode(spec: pb.ClusterSpec, initial: Timing) -> float:
    """Return the :attr:`Mode.ttl` that corresponds to a cluster's spec. ``initial`` is the timing in node.yaml."""
    ttl = timing_of(spec).ttl
    return 0.0 if math.isclose(ttl, initial.ttl, abs_tol=1e-6) else ttl


def add_ttl_change(
    mutations: Sequence[Mutation],
    objects: Iterable[pb.Object],
    machine: ClusterStateMachine,
    record: PolicyRecord,
    initial: Timing | None,
) -> Sequence[Mutation]:
    """Return the mutations that apply the valid ``objects``, and that begin the change of the mode if one is needed.

    One log entry holds both, so the leader completes the change without the client. Raise :class:`Invalid` if a
    ``detection`` could not take effect.
    """
    cluster, mode = next((obj.cluster for obj in objects if obj.HasField("cluster")), None), record.lasting_mode
    stored = machine.cluster()
    if cluster is None or initial is None or stored is None or not needs_agreed_ttl(mode.policy):
        return mutations
    if (ttl := ttl_for_mode(cluster.spec, initial)) == mode.ttl:
        return mutations
    is_repeated = not cluster.metadata.resource_version and timing_of(cluster.spec) == timing_of(stored.spec)
    if is_repeated and not cluster.spec.HasField("detection"):
        return mutations  # Under an earlier version, this manifest changed only the leases. It must stay a no-op.
    if obstacle := _find_obstacle(record):
        if cluster.spec.HasField("detection"):
            raise Invalid([Fault(Ref("Cluster", "", cluster.metadata.name), "spec.detection", obstacle)])
        return mutations  # An upgrade may need longer leases, and they are safe with any time of a takeover.
    first = cluster_policy.write_record(machine, record.aim_at(replace(mode, ttl=ttl)))
    others = deepcopy(list(mutations))
    for mutation in others:
        if mutation.put_spec.HasField("cluster") and mutation.expect_version == first.expect_version:
            mutation.ClearField("expect_version")  # The first mutation checks the version, and then changes it.
    return [first, *others]


def _find_obstacle(record: PolicyRecord) -> str:
    if record.member:
        return msg(
            "detection.member_changing",
            "{node} is being added or removed; change the detection time afterwards",
            node=record.member,
        )
    return ""
