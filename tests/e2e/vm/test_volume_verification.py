"""D1: ``hasys data verify`` obeys DRBD's rate limit, and resumes after an interruption.

Run with ``make vm-test``. tests/e2e/vm/volume_harness.py describes the setup.
"""

import re
from pathlib import Path

import pytest

from tests.e2e.vm.guests import NODES
from tests.e2e.vm.volume_harness import append_line, run_data_command, set_up_volume, two_guests
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


@proves("D1")
def test_d1_interrupted_verification_reports_its_findings_and_resumes(tmp_path: Path) -> None:
    with two_guests(tmp_path) as env:
        set_up_volume(env)
        assert "102400k" in env.sh("n1", "drbdsetup show --show-defaults r0 | grep c-max-rate")
        for blocks in ("seek=40 count=1", "seek=15000 count=2"):
            env.sh("n2", f"dd if=/dev/urandom of=/dev/vdb bs=4096 {blocks} conv=notrunc oflag=direct")
        for name in NODES:  # The whole disk now takes over four minutes.
            env.set_resync_options(name, "--c-plan-ahead=20 --c-max-rate=250k")
        script = (
            "until drbdsetup status --statistics | grep -q out-of-sync:4; do sleep 0.2; done; drbdadm disconnect r0"
        )
        env.sh("n2", f"setsid timeout 200 sh -c '{script}' >/dev/null 2>&1 </dev/null &")
        interrupted = run_data_command("verify", "r0")
        assert has_message(interrupted.output, "volume_workflow.verify_partial"), interrupted.output
        append_line(env, "n1", "a write makes the reconnection resync the first block")
        env.sh("n2", "drbdadm connect r0")
        env.wait_disks("n1", "UpToDate/UpToDate")
        for name in NODES:
            env.speed_up_resync(name)
        resumed = run_data_command("verify", "r0")
        assert has_message(interrupted.stderr, "volume_workflow.verify_interrupted"), interrupted.output
        assert has_message(resumed.stderr, "volume_workflow.replicas_differ", amount="8KiB"), resumed.output
        first, second = map(int, re.findall(r"Starting Online Verify from sector (\d+)", env.sh("n1", "dmesg")))
        assert first == 0 < second
