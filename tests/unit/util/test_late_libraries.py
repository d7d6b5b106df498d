"""Test what a caller sees when a library cannot be imported, as during the replacement of its files."""

import sys
from pathlib import Path

import pytest

from hasys.resources.driver import TemporaryError
from hasys.resources.load_balancer import ipvs
from hasys.util import late_libraries


@pytest.fixture
def broken_pyroute2(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pyroute2.py").write_text("raise TypeError('files of two versions')\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "pyroute2", raising=False)


@pytest.mark.usefixtures("broken_pyroute2")
def test_any_failure_is_an_import_error_so_that_callers_do_not_take_it_for_damaged_data() -> None:
    with pytest.raises(ImportError, match="files of two versions"):
        late_libraries.load("pyroute2")


@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
@pytest.mark.usefixtures("broken_pyroute2")
async def test_load_balancer_may_retry_a_failed_import() -> None:
    with pytest.raises(TemporaryError, match="files of two versions"):
        await ipvs.KernelIpvs().apply(ipvs.Frontend("127.0.0.1", 80, 6), [])
