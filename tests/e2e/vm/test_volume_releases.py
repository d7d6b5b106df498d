"""The record of releases on a DRBD volume survives a real power cut. Run with ``make vm-test``."""

from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.e2e.applications.office import VIP
from tests.e2e.applications.releases import DATA, install_board, prevent_copies, read_record, wait_refused, wait_served
from tests.e2e.manual.images import Images
from tests.e2e.vm.guests import NODES, SLOW_TIMEOUT, missing_prerequisite
from tests.e2e.vm.manual_servers import GuestServers
from tests.support.lab.environment import lab_or_skip

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


def test_old_program_does_not_run_on_a_migrated_volume(images: Images, tmp_path: Path) -> None:
    if unmet := missing_prerequisite(shares_checkout=False):
        pytest.skip(unmet)
    with lab_or_skip() as lab:
        servers = GuestServers(lab, images, tmp_path)
        servers.create_cluster()
        for name in NODES:
            servers[name].run("apt-get -qq update && apt-get -y -qq install drbd-utils")
            servers[name].run("echo ,64M | sfdisk -q /dev/sdb")
            install_board(servers, name, 1)
        servers["n1"].run("systemctl enable --now board")
        servers.wait_success("n1", f"test -s {DATA}/board")
        settings = f"--set unit=board.service --set folder={DATA} --set data=volume --set device=/dev/sdb1"
        settings += " --set volume-network=shared"
        servers["n1"].run(f"hasys protect --module mirror --group app {settings} --address {VIP} --yes")
        for name in NODES:  # DRBD starts a resync slowly, but nothing else competes for this disk.
            servers[name].run("drbdsetup disk-options 0 --c-plan-ahead=0 --resync-rate=200M")
        servers.wait_redundant("app", "w")
        until(lambda: "board.service" in read_record(servers, "n1"), SLOW_TIMEOUT, "the record", every=1)

        prevent_copies(servers, "n2")
        install_board(servers, "n1", 2)
        servers["n1"].run("systemctl restart board")
        wait_served(servers, 2)
        servers["n1"].power_off()
        print(wait_refused(servers, "w"))
        install_board(servers, "n2", 2)
        wait_served(servers, 2)
        assert servers["n2"].run(f"findmnt -no SOURCE {DATA}").output.strip() == "/dev/drbd0"
