"""A pytest plugin that writes a digest of every answer of the grantor, per test, to the file in ``--grants``.

A change of the lease code that must not change its behavior gives the same file before and after. Set
``PYTHONHASHSEED``, because the order of sets is part of a history.
"""

import hashlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from hasys.lease.grantor import Grantor

ANSWERS = ("on_keepalive", "due_grants", "next_grantable_at", "possible_holders")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--grants", type=Path, help="the file to which each test appends its digest")


@pytest.fixture(autouse=True)
def _record_grants(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    digest, count = hashlib.sha256(), 0

    def recorded(method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: Any, **kwargs: Any) -> Any:
            nonlocal count
            answer = method(*args, **kwargs)
            digest.update(repr(sorted(answer) if isinstance(answer, frozenset) else answer).encode())
            count += 1
            return answer

        return call

    for name in ANSWERS:
        monkeypatch.setattr(Grantor, name, recorded(getattr(Grantor, name)))
    yield
    with request.config.getoption("--grants").open("a") as file:
        file.write(f"{request.node.nodeid} {count} {digest.hexdigest()}\n")
