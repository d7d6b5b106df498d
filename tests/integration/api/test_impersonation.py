"""Test the metadata with which a manager names the user that it impersonates."""

import pytest

from hasys.api.client.impersonation import ON_BEHALF_KEY, UserIdentity, decode_user
from hasys.api.schema.errors import Denied, Invalid
from tests.support.api.cluster import Cluster
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(
    "name", ["kim", "김철수", "CN=Kim\\, Chul-Soo,OU=ops,DC=corp", 'a "b" {c}', "kim@corp.example"]
)
def test_single_line_name_round_trips_through_metadata(name: str) -> None:
    value = UserIdentity(name, (name, "운영팀")).encode()
    assert value.isascii()
    assert decode_user(value) == UserIdentity(name, (name, "운영팀"))


@pytest.mark.parametrize(
    "value",
    ["", "kim", "[]", "{}", '{"person": 1}', '{"person": "kim", "groups": "ops"}', '{"person": "kim", "groups": [1]}',
     '{"person": ""}', '{"person": "kim\\nadmin"}', '{"person": " kim"}', '{"person": "kim", "groups": ["a\\u202eb"]}',
     "[" * 9000],
)  # fmt: skip
def test_invalid_identity_metadata_is_rejected_with_one_line_error(value: str) -> None:
    with pytest.raises(Invalid) as raised:
        decode_user(value)
    assert "\n" not in str(raised.value)


async def test_impersonating_client_shares_connections_and_leaves_them_open(cluster: Cluster) -> None:
    client = await cluster.client()
    async with client.on_behalf("kim", ["ops"]) as kim:
        with pytest.raises(Denied, match="^" + pattern("authorization.no_access", actor="kim via admin")):
            await kim.list("Node")
        assert kim.servers is client.servers
        assert dict(kim.metadata) == {ON_BEHALF_KEY: '{"person":"kim","groups":["ops"]}'}
        assert not client.metadata
    assert not client.closed
    assert (await client.list("Node")).objects


async def test_user_with_too_many_groups_is_rejected_before_sending(cluster: Cluster) -> None:
    client = await cluster.client()
    with pytest.raises(Invalid, match=pattern("authentication.too_many_user_groups")):
        client.on_behalf("kim", [f"group-of-a-directory-{number}" for number in range(2000)])
