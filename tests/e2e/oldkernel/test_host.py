"""One Debian 11 guest in each cgroup mode, without a cluster."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.shell import run
from hasys.manager.certificate import ensure_certificate
from hasys.manager.steps.manager_steps import _render_standby_unit
from hasys.model.manager_protection import SETTINGS_FILE, ManagerProtection
from hasys.node.installation.manager_systemd_units import SandboxedService
from hasys.util import dataclass_json
from tests import ROOT
from tests.e2e.oldkernel.guests import PYTHON, TIMEOUT, create_guest, prepare_image
from tests.e2e.vm.guests import missing_prerequisite
from tests.e2e.vm.vmlab.qemu import Guest

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

MOUNT_POINTS = {"legacy": "/sys/fs/cgroup/systemd", "hybrid": "/sys/fs/cgroup/unified", "unified": "/sys/fs/cgroup"}


@pytest.fixture
def guest(mode: str, tmp_path: Path) -> Iterator[Guest]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    prepare_image()
    run("mkfs.ext4", "-q", str(tmp_path / "disk"), "128M")
    guest = create_guest("n1", mode, tmp_path, disks=[str(tmp_path / "disk")])
    guest.start()
    try:
        guest.wait_boot(1, TIMEOUT)
        yield guest
    finally:
        guest.stop()


@pytest.mark.parametrize("mode", MOUNT_POINTS)
def test_kill_ends_stopped_and_forking_processes(guest: Guest, mode: str) -> None:
    guest.sh("mkdir /run/later && mount -t cgroup2 none /run/later")  # 'ip vrf' and Cilium do this.
    output = guest.sh(f"cd {ROOT} && {PYTHON} -m tests.support.cgroup_kill", timeout=TIMEOUT)
    print(output)
    assert output.split()[0] == MOUNT_POINTS[mode]


@pytest.mark.parametrize("mode", ["legacy"])
def test_sandboxed_service_can_read_its_certificate(guest: Guest) -> None:
    """The unit is that of the web manager, with a program that only prints the files in its arguments."""
    unit = SandboxedService("probe", "probe").render_unit(["COMMAND"], (Path("/etc/page.crt"), Path("/etc/page.key")))
    unit = re.sub("ExecStart=.*COMMAND", "ExecStart=/bin/sh -c 'cat $$1 $$3'", unit)
    unit = unit.replace("Type=notify", "Type=oneshot").replace("Restart=always", "")
    guest.sh("umask 077; echo certificate >/etc/page.crt; echo key >/etc/page.key")
    guest.sh("cat >/etc/systemd/system/probe.service", stdin=unit)
    guest.sh("systemctl daemon-reload && systemctl start probe.service", timeout=TIMEOUT)


@pytest.mark.parametrize("mode", ["legacy"])
def test_standby_of_a_protected_manager_serves_the_certificate_of_the_user(guest: Guest, tmp_path: Path) -> None:
    files = ensure_certificate(tmp_path)
    for file in files:
        guest.sh(f"umask 077; cat >/etc/{file.name}", stdin=file.read_text())
    protection = ManagerProtection("shop", "manager", "127.0.0.2", 7443, {"n1": "127.0.0.1"})
    guest.sh(f"install -D -m644 /dev/stdin {SETTINGS_FILE}", stdin=dataclass_json.encode(protection).decode())
    unit = _render_standby_unit(protection, "n1", (Path("/etc/page.crt"), Path("/etc/page.key")))
    guest.sh("cat >/etc/systemd/system/standby.service", stdin=unit.replace(sys.executable, PYTHON))
    start = "systemctl daemon-reload && systemctl start standby.service || { journalctl -u standby; exit 1; }"
    guest.sh(start, timeout=TIMEOUT)
    fetch = "import ssl; print(ssl.get_server_certificate(('127.0.0.1', 7443)), end='')"
    assert guest.sh(f'python3 -c "{fetch}"', timeout=TIMEOUT) == files[0].read_text()
