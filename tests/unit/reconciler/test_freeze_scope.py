"""Test which groups the agent lets the guard freeze."""

from types import SimpleNamespace

import pytest

from hasys.lease.frozen_groups import FreezeScope
from hasys.reconciler.groups.fence_plan_builder import freeze_scope
from hasys.v1 import objects_pb2 as pb


@pytest.mark.parametrize(
    ("resources", "expected"),
    [
        ([pb.VirtualIP(), pb.PostgreSQL(), pb.Pooler()], FreezeScope.ALWAYS),
        ([pb.ReplicatedDirectory(), pb.SystemdUnit(), pb.VirtualIP(), pb.CommandStep()], FreezeScope.ALWAYS),
        ([pb.VirtualIP(), pb.Application()], FreezeScope.STALLS),
        ([pb.PostgreSQL()], FreezeScope.STALLS),
        ([pb.PostgreSQL(), pb.VirtualIP(), pb.DnsName()], FreezeScope.STALLS),
        ([pb.PostgreSQL(), pb.VirtualIP(spec={"bgp": True})], FreezeScope.NEVER),
        ([pb.PostgreSQL(), pb.CommandStep(spec={"standby": {}})], FreezeScope.NEVER),
        ([pb.ReplicatedDirectory(), pb.SharedDisk()], FreezeScope.NEVER),
        ([pb.ReplicatedDirectory(), pb.Share()], FreezeScope.NEVER),
        ([pb.ReplicatedDirectory(), pb.OcfResource()], FreezeScope.NEVER),
        ([pb.ReplicatedVolume(), pb.Database()], FreezeScope.NEVER),
    ],
)
def test_scope_follows_from_the_resources(resources, expected):
    cache = SimpleNamespace(groups={}, resources=lambda group: dict(enumerate(resources)))
    assert freeze_scope(cache, "db") is expected
