"""Tests for the warnings that are printed when a manifest is applied."""

from __future__ import annotations

from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifest_warnings import find_warnings
from tests.support.cli.fake_cluster import web_group


def test_warns_when_stop_timeout_may_outlast_shutdown() -> None:
    short, long = web_group(), web_group()
    long.spec.failover.stop_timeout.FromSeconds(2400)
    [line] = find_warnings([pb.Object(group=short), pb.Object(group=long)])
    assert line.startswith("note: group web: stopTimeout 40m: when its node shuts down")
