"""Test how the command follows a handover, and what it deletes afterwards."""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.api.schema.kinds import Ref
from hasys.features.migration import workflow as adoption
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio


def group(name: str, phase: str = "", attempt: int = 0) -> pb.Object:
    record = pb.Adoption(id="a1", phase=phase, attempt=attempt) if phase else None
    return pb.Object(group=pb.Group(metadata=pb.Metadata(name=name), status=pb.GroupStatus(adoption=record)))


class FakeClient:
    def __init__(self, *objects: pb.Object) -> None:
        self.objects, self.deleted = objects, list[str]()

    async def list(self, kind: str, **_: object) -> Any:
        return SimpleNamespace(objects=[obj for obj in self.objects if obj.HasField(kind.lower())])

    async def delete(self, ref: Ref) -> None:
        self.deleted.append(ref.name)

    async def watch(self, kinds: object) -> AsyncIterator[Any]:
        for obj in self.objects:
            yield SimpleNamespace(changes=[SimpleNamespace(object=obj)])


async def test_record_from_before_the_reversal_is_not_taken_for_its_end() -> None:
    client: Any = FakeClient(group("web", "Adopted"), group("web", "Starting", 1), group("web", "Reverted", 1))
    final = await adoption.wait_until_final(client, pb.Adoption(id="a1", attempt=1), 10, lambda _: None)
    assert final.phase == "Reverted"


@pytest.mark.parametrize(("others", "deleted"), [((), ["n1", "web"]), ((group("db"),), ["web"])])
async def test_fencing_stays_while_other_groups_rely_on_it(
    others: tuple[pb.Object, ...], deleted: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def return_at_once(*_: object) -> None:
        return

    monkeypatch.setattr(adoption, "wait_until_gone", return_at_once)
    fencing = pb.Object(fencing=pb.Fencing(metadata=pb.Metadata(name="n1")))
    client: Any = FakeClient(group("web", "Reverted"), fencing, *others)
    await adoption.delete_reverted_objects(client, "a1", 10)
    assert client.deleted == deleted
