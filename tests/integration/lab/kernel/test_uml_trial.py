"""Test the trial boot that decides between User Mode Linux and QEMU, with programs in place of the kernel."""

import os
from pathlib import Path

import pytest

from tests.e2e.vm import uml

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

_PANIC = 'echo "Kernel command line: $*"; echo "Kernel panic - not syncing: Attempted to kill init!"'
_RUN_INIT = 'for word; do case $word in init=*) exec "${0%/*}/root${word#init=}";; esac; done'


@pytest.mark.parametrize(
    ("kernel", "timeout", "boots"),
    [(_RUN_INIT, 60, True), (f"{_PANIC}; exit 134", 60, False), (f"{_PANIC}; sleep 600", 0.5, False)],
    ids=["works", "panics", "hangs"],
)
def test_only_a_kernel_that_runs_a_program_is_used(tmp_path: Path, kernel: str, timeout: float, boots: bool) -> None:
    (tmp_path / "root/vml").mkdir(parents=True)
    (tmp_path / uml.KERNEL).write_text(f"#!/bin/sh\n{kernel}\n")
    (tmp_path / uml.KERNEL).chmod(0o755)
    assert uml.boots(tmp_path, timeout) == boots
