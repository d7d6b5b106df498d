"""Tests for the identity of watched clusters when the manager enrolls, and enrolls again."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock

import pytest

from hasys.api.join.token import create_token, parse_token
from hasys.manager import cluster_registry
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.services.clusters import Clusters
from hasys.manager.v1 import manager_pb2 as pb
from hasys.node.certificates.pki import CertificateAuthority, common_name, read_certificate
from hasys.node.creation.cluster_directory import write_client_dir


@pytest.mark.parametrize("other_id", ["1", "2"], ids=["claims the same cluster ID", "other cluster ID"])
def test_cluster_keeps_its_id_when_manager_enrolls_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, other_id: str
) -> None:
    """This happens after a restore from backup. The cluster's history and the links to its page depend on the ID."""
    shop, another = CertificateAuthority.create("shop", "1"), CertificateAuthority.create("shop", other_id)
    enrollments = iter([(shop, "first"), (shop, "second"), (another, "third")])

    async def join(token: str, directory_for: Callable[[str], Path]) -> Path:
        directory, (ca, name) = directory_for("shop"), next(enrollments)
        write_client_dir(directory, ca, ca.issue_manager_certificate(name), "shop", ["127.0.0.1:1"])
        return directory

    async def enroll() -> None:
        watched = ClusterRegistry(tmp_path, lambda: 0.0)
        assert [(await watched.join("token")).id for _ in range(3)] == ["shop", "shop", "shop-2"]
        assert common_name(read_certificate(watched.find("shop").client.context.certificate)) == "second"
        await watched.close()

    monkeypatch.setattr(cluster_registry, "join_manager", join)
    asyncio.run(enroll())
    assert sorted(path.name for path in tmp_path.iterdir()) == ["shop", "shop-2"]


@pytest.mark.parametrize(("address", "port"), [("192.0.2.11", 7410), ("2001:db8::11", 8410)])
@pytest.mark.parametrize(
    "pasted",
    [
        "{token}",
        "hasys manager join {token}",
        "Paste this token into the web manager office within an hour: hasys manager join TOKEN\n{token}\n",
        "root@n1:~# hasys manager invite line-1\r\n한 시간 안에 붙여 넣으십시오\r\n{token}\r\nroot@n1:~# ",
    ],
)
def test_cluster_is_added_with_the_pasted_output_of_the_invite_command(pasted: str, address: str, port: int) -> None:
    token, registry = create_token(address, port), MagicMock(join=AsyncMock())
    asyncio.run(
        Clusters(registry, AsyncMock()).add(pb.AddClusterRequest(token=pasted.format(token=token)), MagicMock())
    )
    assert parse_token(registry.join.call_args.args[0]) == token
