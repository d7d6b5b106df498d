"""Check that the fake IPVS behaves like a real kernel. ``make vm-test`` runs the same checks in a VM."""

from collections.abc import Awaitable, Callable

import anyio
import pytest

from hasys.resources.load_balancer.ipvs import Ipvs
from tests.conformance.ipvs import CHECKS
from tests.support.resources.fake_ipvs import FakeIpvs


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_fake_ipvs_conforms(check: Callable[[Ipvs], Awaitable[None]]) -> None:
    anyio.run(check, FakeIpvs())
