"""Tests that log records from a group's reconciliation, including its child tasks, carry the group and epoch."""

import json
import logging
from collections.abc import Iterator

import anyio
import pytest

from hasys.model.log_format import JsonFormatter, LogSource, format_json_line, set_log_context
from hasys.reconciler.work_queue import WorkQueue

pytestmark = pytest.mark.anyio

log = logging.getLogger("hasys.test")


class RecordingHandler(logging.Handler):
    """A log handler that keeps each JSON record in memory."""

    def __init__(self) -> None:
        super().__init__()
        self.setFormatter(JsonFormatter(LogSource("agent", "n1")))
        self.records: list[dict[str, object]] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append(json.loads(self.format(record)))


@pytest.fixture
def log_handler() -> Iterator[RecordingHandler]:
    handler = RecordingHandler()
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    yield handler
    log.removeHandler(handler)


def context_fields(record: dict[str, object]) -> tuple[object, ...]:
    return tuple(record.get(key) for key in ("role", "node", "group", "epoch", "message"))


async def test_records_of_group_and_its_tasks_carry_group_and_epoch(log_handler: RecordingHandler) -> None:
    async def step(name: str) -> None:
        log.info("step of %s", name)

    async def reconcile(name: str) -> float | None:
        set_log_context(name, {"web": 2, "db": 7}[name])
        tasks.start_soon(step, name)
        return None

    async with anyio.create_task_group() as tasks:
        queue = WorkQueue(reconcile)
        tasks.start_soon(queue.run)
        queue.wake("web")
        queue.wake("db")
        await anyio.sleep(1)
        log.info("without context")
        tasks.cancel_scope.cancel()
    assert sorted(map(context_fields, log_handler.records), key=str) == [
        ("agent", "n1", "db", 7, "step of db"),
        ("agent", "n1", "web", 2, "step of web"),
        ("agent", "n1", None, None, "without context"),
    ]


def test_unknown_fields_are_omitted() -> None:
    assert list(json.loads(format_json_line(0.0, "INFO", "guard", "x"))) == ["time", "level", "part", "message"]
