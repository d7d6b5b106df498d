"""Test which activity of a process counts as work on its data."""

import os
from pathlib import Path

import pytest

from hasys.linux.disk_work import ThreadSample, WorkMeter, sample_threads


@pytest.mark.parametrize(
    ("samples", "is_work"),
    [
        pytest.param([(n << 20, n, False) for n in range(4)], True, id="writes"),
        pytest.param([(0, n, True) for n in range(4)], True, id="syncs"),
        pytest.param([(n * 5000, n * 100, False) for n in range(4)], False, id="logs"),
        pytest.param([(0, 7, True)] * 4, False, id="hung disk"),
        pytest.param([(n * 512, n, n % 3 > 0) for n in range(9)], False, id="periodic syncs"),
    ],
)
def test_only_sustained_work_counts(samples: list[tuple[int, int, bool]], is_work: bool) -> None:
    meter = WorkMeter()
    assert any(meter.update({"t": ThreadSample(*sample)}, 2.0 * n) for n, sample in enumerate(samples)) is is_work


def test_commands_that_poll_do_not_count() -> None:
    meter = WorkMeter()
    assert not any(meter.update({str(n): ThreadSample(n << 30, n, True)}, n) for n in range(4))


def test_writes_of_a_real_process_are_seen(tmp_path: Path) -> None:
    meter = WorkMeter()
    meter.update(sample_threads([os.getpid()]), 0.0)
    (tmp_path / "file").write_bytes(bytes(1 << 20))
    assert meter.update(sample_threads([os.getpid()]), 2.0)
