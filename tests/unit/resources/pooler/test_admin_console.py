"""Test the detection of a PgBouncer that has stopped answering."""

import itertools
from pathlib import Path
from unittest import mock

import anyio
import pytest

from hasys.resources.driver import Supervision
from hasys.resources.pooler.admin_console import AdminConsole
from hasys.resources.pooler.service import PoolerService
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(("silences", "is_hung"), [([True], True), ([True, True, False], False), ([False], False)])
async def test_only_repeated_silence_counts_as_a_hang(monkeypatch, silences, is_hung):
    is_silent = itertools.cycle(silences)

    async def connect(path):
        if next(is_silent):
            await anyio.sleep_forever()
        raise ConnectionResetError

    monkeypatch.setattr(anyio, "connect_unix", connect)
    with anyio.move_on_after(120) as scope:
        await AdminConsole(Path("unused")).wait_until_hung()
    assert scope.cancelled_caught != is_hung


@pytest.mark.parametrize("supervision", [Supervision.NORMAL, Supervision.MAINTENANCE])
async def test_hung_pooler_is_killed_except_in_maintenance(monkeypatch, supervision):
    monkeypatch.setattr(anyio, "connect_unix", lambda path: anyio.sleep_forever())
    service, killed, cause = mock.Mock(), anyio.Event(), ""
    service._context.get_supervision.return_value = supervision
    service._create_controller().run = anyio.sleep_forever
    service._kill_when_hung = lambda: PoolerService._kill_when_hung(service)
    service.paths.cgroup.kill, service._process.wait_for_exit = killed.set, killed.wait
    with anyio.move_on_after(60):
        cause = (await PoolerService.wait_for_exit(service)).cause
    assert killed.is_set() == has_message(cause, "pooler.hung") == (supervision is Supervision.NORMAL)
