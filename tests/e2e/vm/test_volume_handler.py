"""D1: DRBD suspends writes for the ``fence-peer`` handler, as hasys assumes. Run with ``make vm-test``.

There is no cluster, so this also runs where guests are too slow for one.
"""

from pathlib import Path

import pytest

from hasys.lab.shell import until
from hasys.model import drbd_fencing
from hasys.model.mount_table import HOLD_DIRECTORY, HOLD_PREFIX
from tests.e2e.vm.guests import SLOW_TIMEOUT
from tests.e2e.vm.volume_harness import set_up_volume, two_guests
from tests.proofs import proves

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

HOLD = f"{HOLD_DIRECTORY}/{HOLD_PREFIX}{drbd_fencing.DRBD_MAJOR}:0"
WRITE = "setsid sh -c 'echo line >>/srv/data/said && sync /srv/data/said && touch /run/synced' >/dev/null 2>&1 &"
IS_WAITING = "ps -eo stat,comm | grep -E '^D.* (sh|sync)$' || true"


@proves("D1")
@pytest.mark.parametrize("handler_runs", [True, False], ids=["handler", "resume-io"])
def test_d1_write_without_the_peer_completes_only_when_it_is_released(tmp_path: Path, handler_runs: bool) -> None:
    with two_guests(tmp_path) as env:
        set_up_volume(env)
        env.sh("n1", f"touch {HOLD}" if handler_runs else "echo 'resource {' >/etc/drbd.d/broken.res")
        env.guests["n2"].power_cut()
        env.sh("n1", WRITE)
        sign = "pgrep -f '[w]hile test -e'" if handler_runs else "dmesg | grep 'fence-peer helper broken'"
        until(lambda: env.sh("n1", f"{sign} || true"), SLOW_TIMEOUT, "the handler", every=0.5)
        assert drbd_fencing.is_suspended_only_by_fencing(env.sh("n1", "drbdsetup status r0"))
        until(lambda: env.sh("n1", IS_WAITING), SLOW_TIMEOUT, "the write to wait", every=0.5)
        assert "synced" not in env.sh("n1", "ls /run").split()
        env.sh("n1", f"rm {HOLD}" if handler_runs else "drbdsetup resume-io 0")
        until(lambda: "synced" in env.sh("n1", "ls /run").split(), SLOW_TIMEOUT, "the write", every=0.5)
