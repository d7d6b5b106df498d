"""Tests of the identity with which an enrolled manager calls a real cluster for its users."""

import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import yaml

from hasys.api.schema.errors import Denied
from hasys.api.schema.user_roles import Role, manager_administrators_group
from hasys.manager.auth.accounts import AccountStore, User
from hasys.manager.cluster_api_proxy import Gateway
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.database import Database
from hasys.manager.rpc_dispatch import ReauthenticationRequired, Requester
from hasys.node.certificates.pki import fingerprint, read_certificate
from hasys.v1 import api_pb2 as api
from hasys.workflows.manager_enrollment import administrators_access, manager_object
from tests.support.api.cluster import running_cluster
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio
KIM = User("kim", administrator=True)


@pytest.fixture
async def gateway(database: Database, tmp_path: Path) -> AsyncIterator[Gateway]:
    """Yield the gateway of the manager ``office``, whose administrators administer the cluster ``c``.

    The manager has just started, and has not yet received the cluster's objects.
    """
    async with running_cluster(tmp_path) as cluster:
        files = cluster.authority.issue("office", "manager")
        manager = manager_object("office", Role.ADMINISTRATOR, fingerprint(read_certificate(files.certificate)))
        await (await cluster.client()).apply([manager, administrators_access("office")])
        context, directory = cluster.context(files), tmp_path / "clusters" / "c"
        directory.mkdir(parents=True)
        context.key.chmod(0o600)
        tls = {name: str(getattr(context, name)) for name in ("ca", "certificate", "key")}
        (directory / "client.yaml").write_text(yaml.safe_dump({"servers": list(context.servers), "tls": tls}))
        clusters = ClusterRegistry(directory.parent, time.time)
        await clusters.follow_stored_clusters()
        try:
            yield Gateway(clusters, AccountStore(database, time.time, time.monotonic))
        finally:
            await clusters.close()


async def test_first_request_after_the_start_has_the_roles_of_the_users_groups(gateway: Gateway) -> None:
    request = api.ListRequest(kind="Manager")
    response = await gateway.forward("c", "hasys.v1.Resources/List", request, Requester("here", user=KIM))
    assert [obj.manager.metadata.name for obj in response.objects] == ["office"]


async def test_only_a_recently_authenticated_administrator_of_the_manager_can_grant_roles(gateway: Gateway) -> None:
    async def grant(user: User, *, confirmed: bool) -> None:
        request = api.ApplyRequest(objects=[administrators_access("other")])
        requester = Requester("here", user=user, recently_authenticated=confirmed)
        await gateway.forward("c", "hasys.v1.Resources/Apply", request, requester)

    with pytest.raises(ReauthenticationRequired):
        await grant(KIM, confirmed=False)
    await grant(KIM, confirmed=True)
    # A directory service may have a group of any name.
    for user in (User("lee"), User("lee", groups=(manager_administrators_group("office"),))):
        with pytest.raises(Denied, match=pattern("authorization.no_access")):
            await grant(user, confirmed=True)
