"""B2 on DRBD 8.4 in a real kernel: two guests with a replicated volume, and the driver on either side.

Run with ``make vm-test``. There is no cluster: grants decide which node may use the volume, and other tests cover them.
"""

import sys
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests import ROOT
from tests.conformance.drbd import CHECKS
from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import NODES, SLOW_TIMEOUT, missing_prerequisite
from tests.proofs import proves
from tests.support.messages import english, starts_with_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdEnv]:
    unmet = missing_prerequisite()
    if unmet:
        pytest.skip(unmet)
    env = DrbdEnv(tmp_path_factory.mktemp("drbd"))
    try:
        for name in NODES:
            env.guests[name].start()
        for name in NODES:
            env.wait_boot(name)
            env.start_step_server(name)
        env.create_resource("n1")
        yield env
    finally:
        env.close()


@proves("B2", "C6")
def test_real_drbd_passes_same_conformance_checks_as_fake(env: DrbdEnv) -> None:
    command = f"cd {ROOT} && {sys.executable} -m tests.conformance.drbd r0 /dev/drbd0 2>&1"
    assert env.guests["n1"].sh(command, timeout=900).split() == [claim.__name__ for claim in CHECKS]


@proves("B2")
def test_b2_volume_moves_with_its_data_and_starts_only_when_up_to_date(env: DrbdEnv) -> None:
    env.sh("n1", "drbdadm primary --force r0 && mkfs.ext4 -q /dev/drbd0 && drbdadm secondary r0")
    env.cut_replication("n2")
    env.create_resource("n2")

    refused = env.run_driver("n2", "start")  # Its disk is empty, and it cannot reach its peer.
    assert (refused["state"], env.role("n2")) == ("Failed", "Secondary")
    assert starts_with_message(
        refused["message"],
        "replicated_volume.promote_timeout",
        resource="r0",
        error=english("drbd_status.local_disk_not_up_to_date", disk="Inconsistent", expected="UpToDate"),
    )

    disconnected = env.run_driver("n1", "start")
    assert (disconnected["state"], env.role("n1")) == ("Running", "Primary and mounted")
    assert starts_with_message(
        disconnected["message"], "drbd_status.peer_disconnected", peer=english("drbd_status.unnamed_peer")
    )
    env.sh("n1", "echo first >/srv/data/said && sync /srv/data/said")
    env.restore_replication("n2")
    env.wait_disks("n1", "UpToDate/UpToDate")

    blocked = env.run_driver("n2", "start")  # It is in sync, but its peer is Primary.
    assert starts_with_message(
        blocked["message"],
        "replicated_volume.promote_timeout",
        resource="r0",
        error=english("drbd_status.peer_primary", peer=english("drbd_status.unnamed_peer"), primary="Primary"),
    )

    env.run_driver("n1", "stop")
    assert env.role("n1") == "Secondary"
    moved = env.run_driver("n2", "start")
    assert (moved["state"], moved["message"]) == ("Running", "")
    assert (env.role("n2"), env.sh("n2", "cat /srv/data/said")) == ("Primary and mounted", "first")

    env.sh("n2", "for i in 1 2 3; do echo $i >>/srv/data/said && sync /srv/data/said; done")
    env.guests["n2"].power_cut()
    until(
        lambda: env.run_driver("n1", "start")["state"] == "Running", SLOW_TIMEOUT, "the power cut to be seen", every=1.0
    )
    assert env.sh("n1", "cat /srv/data/said").split() == ["first", "1", "2", "3"]
