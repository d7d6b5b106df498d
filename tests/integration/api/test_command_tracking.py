"""Tests for who can store the record of a multi-step command, and when."""

import pytest

from hasys.api.schema.errors import TooLarge
from hasys.store.limits import MAX_OBJECT_BYTES
from hasys.workflows.tracking import track_command
from tests.support.api.cluster import Cluster

pytestmark = pytest.mark.anyio


def stored_remedies(cluster: Cluster) -> list[str]:
    return [record.remedy for record in cluster.machine.list("Cluster")[0].cluster.status.unfinished_commands]


@pytest.mark.parametrize(("role", "name", "expected"), [("admin", "admin", ["hasys start web"]), ("node", "n1", [])])
async def test_command_is_recorded_only_for_administrators(
    cluster: Cluster, role: str, name: str, expected: list[str]
) -> None:
    async with track_command(await cluster.client(role, name, "n2"), "web", "hasys module upgrade", "hasys start web"):
        assert stored_remedies(cluster) == expected
        cluster.elect("n3")
    assert stored_remedies(cluster) == []


async def test_command_does_not_begin_if_its_record_is_too_large(cluster: Cluster) -> None:
    with pytest.raises(TooLarge):
        async with track_command(await cluster.client(), "web", "hasys protect", "x" * (MAX_OBJECT_BYTES // 2)):
            pytest.fail("the command began")
