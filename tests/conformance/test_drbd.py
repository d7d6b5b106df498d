"""Check that the fake DRBD behaves like the real one. ``make vm-test`` runs the same checks against DRBD in a VM."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import anyio
import pytest

from hasys.model.drbd_status import Volume
from hasys.resources.volume.drbd import DrbdAdmin
from tests.conformance.drbd import CHECKS, DrbdHarness
from tests.support.lab.fake_drbd import FakeDrbd


class FakeHarness:
    """The fake DRBD with an absent peer."""

    resource = FakeDrbd.resource

    def __init__(self, fake: FakeDrbd) -> None:
        self._fake = fake
        self.adm = fake.run_drbdadm

    def volume(self) -> Volume:
        return anyio.run(DrbdAdmin(self._fake.kernel).status, self.resource, self._fake.device)

    def reset(self) -> None:
        self._fake.set(state=self._fake.searching, peer_role="Unknown", peer_disk="DUnknown")

    @contextmanager
    def hold_open(self) -> Iterator[None]:
        self._fake.set(held=True)
        yield
        self._fake.set(held=False)


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_fake_drbd_conforms(check: Callable[[DrbdHarness], None], version: int, tmp_path: Path) -> None:
    harness = FakeHarness(FakeDrbd(tmp_path / "drbd", version))
    harness.reset()
    check(harness)
