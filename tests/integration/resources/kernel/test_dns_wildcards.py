"""Test that a name can be written in a zone with wildcards, and that records of other owners stay protected."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.resources.dns_name import dns_query_and_update_client
from hasys.resources.dns_name.dns_query_and_update_client import DnsCredentials, DnsError, OwnerStamp
from tests.support import bind
from tests.support.bind import ZONE, NameServer
from tests.support.lab.network import private_network
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.anyio]

SERVER_IP, NODE_IP = "10.9.0.1", "192.0.2.1"
STAMP = OwnerStamp(0, 3, "n1")
RECORDS = """
*.address.www IN A 192.0.2.9
*.text.www IN A 192.0.2.9
*.text.www IN TXT "v=spf1 -all"
*.inside.www IN CNAME ns
*.outside.www IN CNAME elsewhere.test.
app.below.www IN A 192.0.2.9
*.app.below.www IN CNAME ns
app.alias.www IN CNAME ns
*.app.alias.www IN CNAME ns
_hasys.app.foreign.www IN TXT "reserved"
"""


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    monkeypatch.setattr(bind, "ZONE_RECORDS", bind.ZONE_RECORDS + RECORDS)
    with private_network(), NameServer(tmp_path / "named", SERVER_IP) as name_server:
        yield name_server


async def write_name(server: NameServer, name: str) -> None:
    credentials = DnsCredentials(str(server.key))
    records = await dns_query_and_update_client.query(SERVER_IP, name, credentials)
    assert records.find_owner() is None
    await dns_query_and_update_client.replace_records(SERVER_IP, name, records, [NODE_IP], STAMP, 30, credentials)


async def test_name_covered_by_wildcard_is_written(server: NameServer) -> None:
    for kind in ("address", "text", "inside", "outside", "below"):
        name = f"app.{kind}.www.{ZONE}"
        await write_name(server, name)
        assert server.query(name) == [NODE_IP], kind
        assert (
            await dns_query_and_update_client.query(SERVER_IP, name, DnsCredentials(str(server.key)))
        ).find_owner() == STAMP


async def test_foreign_records_and_newer_owner_are_not_overwritten(server: NameServer) -> None:
    for kind, code in (("alias", "dns_name.is_alias"), ("foreign", "dns_name.foreign_owner_record")):
        with pytest.raises(DnsError, match=pattern(code)):
            await write_name(server, f"app.{kind}.www.{ZONE}")
    name, credentials = f"app.address.www.{ZONE}", DnsCredentials(str(server.key))
    stale = await dns_query_and_update_client.query(SERVER_IP, name, credentials)
    await write_name(server, name)
    with pytest.raises(DnsError, match=pattern("dns_name.concurrent_update")):
        await dns_query_and_update_client.replace_records(
            SERVER_IP, name, stale, ["192.0.2.2"], OwnerStamp(0, 2, "n2"), 30, credentials
        )
    assert server.query(name) == [NODE_IP]
