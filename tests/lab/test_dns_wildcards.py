"""A name is written in a zone with wildcards, and real records that hasys did not write are still protected."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.resources import nameserver
from hasys.resources.nameserver import Signer, Stamp, Unwritten
from tests import bind
from tests.bind import ZONE, NameServer
from tests.lab.network import own_network

pytestmark = [pytest.mark.lab, pytest.mark.anyio]

SERVER, OWN = "10.9.0.1", "192.0.2.1"
STAMP = Stamp(0, 3, "n1")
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
    monkeypatch.setattr(bind, "RECORDS", bind.RECORDS + RECORDS)
    with own_network(), NameServer(tmp_path / "named", SERVER) as made:
        yield made


async def write(server: NameServer, name: str) -> None:
    signer = Signer(str(server.key))
    seen = await nameserver.read(SERVER, name, signer)
    assert seen.stamp() is None
    await nameserver.replace(SERVER, name, seen, [OWN], STAMP, 30, signer)


async def test_a_name_that_a_wildcard_answers_for_is_written(server: NameServer) -> None:
    for kind in ("address", "text", "inside", "outside", "below"):
        name = f"app.{kind}.www.{ZONE}"
        await write(server, name)
        assert server.ask(name) == [OWN], kind
        assert (await nameserver.read(SERVER, name, Signer(str(server.key)))).stamp() == STAMP


async def test_real_records_and_a_later_writer_are_not_overwritten(server: NameServer) -> None:
    for kind, why in (("alias", "is an alias"), ("foreign", "which hasys never wrote")):
        with pytest.raises(Unwritten, match=why):
            await write(server, f"app.{kind}.www.{ZONE}")
    name, signer = f"app.address.www.{ZONE}", Signer(str(server.key))
    stale = await nameserver.read(SERVER, name, signer)
    await write(server, name)
    with pytest.raises(Unwritten, match="has just changed it"):
        await nameserver.replace(SERVER, name, stale, ["192.0.2.2"], Stamp(0, 2, "n2"), 30, signer)
    assert server.ask(name) == [OWN]
