"""Tests that the manager watches a cluster whose version, or whose leader's version, lacks some object kinds."""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hasys.api.schema.errors import UnknownKind
from hasys.api.schema.kinds import KINDS
from hasys.manager.cluster_registry import WATCHED_KINDS, WatchedCluster
from hasys.manager.cluster_state import ClusterState

pytestmark = pytest.mark.anyio


async def test_watch_falls_back_to_kinds_that_cluster_supports() -> None:
    unsupported, requested = [kind.name for kind in KINDS.values() if kind.level > 2], list[str]()

    async def watch_objects(kinds: Sequence[str]) -> None:
        for kind in unsupported:
            if kind in kinds:
                raise UnknownKind(kind, "xyzzy")
        requested.extend(kinds)

    cluster = SimpleNamespace(state=ClusterState(), _watch_objects=watch_objects)
    await WatchedCluster._follow_objects(cast(Any, cluster))
    assert requested == [kind for kind in WATCHED_KINDS if kind not in unsupported]
    assert not cluster.state.supports_users
