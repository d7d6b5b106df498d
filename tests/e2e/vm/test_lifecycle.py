"""The life-cycle test on DRBD: ``HASYS_MINUTES=30 HASYS_SEED=1 make vm-test ARGS="-k lifecycle"``."""

import os
import time
from pathlib import Path

import pytest

from tests.e2e.randomized.lifecycle.runner import run
from tests.e2e.vm.guests import missing_prerequisite
from tests.e2e.vm.lifecycle import running_world

MINUTES = float(os.environ.get("HASYS_MINUTES", "3"))
SEED = int(os.environ.get("HASYS_SEED", "1"))

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1800 + 60 * MINUTES),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


def test_replicated_volume_loses_no_acknowledged_write() -> None:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    script, records = ("offline-mount", "blackout"), Path(f"out/lifecycle-guests-{SEED}")
    with running_world(lambda line: print(time.strftime("%T"), line, flush=True)) as world:
        assert run(world, SEED, seconds=60 * MINUTES, script=script, records=records) > len(script)
