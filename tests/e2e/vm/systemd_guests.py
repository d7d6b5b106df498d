"""Guests that run systemd and keep /etc and /var across a power cut, so that a volume comes back automatically."""

import os
from pathlib import Path

from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import IMAGE_DIR, SLOW_TIMEOUT

INIT_PROGRAM = "/vml/systemd-init"
AGENT_START_MARKER = 'echo "VML-INIT'
"""The line of the minimal init script from which systemd takes over."""
MASKED_UNITS = (
    "keepalived.service getty.target timers.target systemd-logind.service dbus.service dbus.socket"
    " e2scrub_reap.service systemd-pstore.service systemd-journal-flush.service systemd-update-utmp.service"
    " systemd-update-utmp-runlevel.service systemd-user-sessions.service systemd-random-seed.service"
    " ipvsadm.service nbd-server.service systemd-pcrphase-sysinit.service systemd-pcrphase.service"
    " proc-sys-fs-binfmt_misc.automount nfs-server.service rpcbind.service rpcbind.socket nfs-client.target"
    " lvm2-monitor.service blk-availability.service"
    " systemd-udevd.service systemd-udev-trigger.service systemd-udevd-control.socket systemd-udevd-kernel.socket"
)
"""The units that are masked to make a guest boot faster."""
PERSISTENCE_SCRIPT = """for place in etc var; do
  mkdir -p /state/$place /state/overlay-workdir/$place
  mount -t overlay -o lowerdir=/$place,upperdir=/state/$place,workdir=/state/overlay-workdir/$place $place /$place
done
mkdir -p /state/hasys /var/lib/hasys
mount --bind /state/hasys /var/lib/hasys
"""
SYSTEMD_SCRIPT = f"""cd /etc/systemd/system
for unit in {MASKED_UNITS}; do ln -sf /dev/null $unit; done
mkdir -p sysinit.target.wants
cat >guest-agent.service <<END
[Unit]
DefaultDependencies=no
[Service]
Environment=PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root PYTHONDONTWRITEBYTECODE=1
ExecStart=/usr/bin/python3 -SEB /vml/guest-agent.py
KillMode=process
Restart=always
END
ln -sf ../guest-agent.service sysinit.target.wants/
exec /lib/systemd/systemd
"""


def install_systemd_init(root: Path, program: str = INIT_PROGRAM, setup_script: str = PERSISTENCE_SCRIPT) -> None:
    """Write the init script that runs ``setup_script`` and starts systemd into the root file system of the guests."""
    minimal_init = (root / "vml/guest-init").read_text()
    temporary = root / f"vml/.{os.getpid()}"
    temporary.write_text(minimal_init[: minimal_init.index(AGENT_START_MARKER)] + setup_script + SYSTEMD_SCRIPT)
    temporary.chmod(0o755)
    temporary.rename(root / program.lstrip("/"))


class SystemdEnv(DrbdEnv):
    """Two DRBD guests that boot with systemd."""

    INIT_PROGRAM = INIT_PROGRAM

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        install_systemd_init(IMAGE_DIR / "root")

    def wait_boot(self, name: str) -> float:
        """Wait until systemd has started all units."""
        booted_at = super().wait_boot(name)
        self.guests[name].sh("systemctl is-system-running --wait", timeout=SLOW_TIMEOUT, check=False)
        return booted_at
