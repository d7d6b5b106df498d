"""Connect a manager in the test's process to a cluster of real API servers."""

import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import yaml

from hasys.api.schema.user_roles import Role
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.server import Manager
from hasys.node.certificates.pki import fingerprint, read_certificate
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manager_enrollment import administrators_access, manager_object
from tests.support.api.cluster import Cluster, running_cluster
from tests.support.store.builders import group


def grant(user: str, role: Role, *groups: str) -> pb.Object:
    spec = pb.AccessSpec(person=user, role=role.value, groups=groups)
    return pb.Object(access=pb.Access(metadata=pb.Metadata(name=user), spec=spec))


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with running_cluster(tmp_path) as started:
        yield started


@pytest.fixture
async def watched(manager: Manager, cluster: Cluster, tmp_path: Path) -> AsyncIterator[WatchedCluster]:
    """Yield the cluster ``c`` of the manager ``office``. Nothing follows it, so the test supplies its state.

    The manager's administrators administer the cluster, and ``lee`` is an Editor of the group ``web``.
    """
    files = cluster.authority.issue("office", "manager")
    enrollment = manager_object("office", Role.OPERATOR, fingerprint(read_certificate(files.certificate)))
    admin = await cluster.client()
    await admin.apply([enrollment, administrators_access("office"), group("web"), grant("lee", Role.EDITOR, "web")])
    context, directory = cluster.context(files), tmp_path / "c"
    directory.mkdir()
    context.key.chmod(0o600)
    tls = {name: str(getattr(context, name)) for name in ("ca", "certificate", "key")}
    (directory / "client.yaml").write_text(yaml.safe_dump({"servers": list(context.servers), "tls": tls}))
    result = manager.clusters._clusters["c"] = WatchedCluster(directory, time.time, manager.clusters.notify_change, [])
    async with result.client:
        await result._load_objects_without_quorum(["Access", "Group", "Manager"])
        yield result
