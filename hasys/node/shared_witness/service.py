"""The systemd unit of the shared witness, and the removal of a cluster from the running service."""

import shlex
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import TimedOut
from hasys.node.installation import unit_files
from hasys.node.shared_witness.registry import Registry
from hasys.util import systemd
from hasys.util.installation import lasting_python
from hasys.util.waiting import wait_until
from hasys.workflows.progress import ProgressCallback

UNIT = "hasys-witnesses.service"
"""The name has no second hyphen, so it cannot be the unit of a member."""
TIMEOUT_SECONDS = 30.0


def render_unit() -> str:
    command = shlex.join([lasting_python(), "-P", "-m", "hasys", "witness", "serve"]).replace("%", "%%")
    text = f"""\
[Unit]
Description=hasys shared witness
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=notify
SyslogIdentifier=hasys
ExecStart={command}
Restart=always
RestartSec=200ms
WatchdogSec=30s
WatchdogSignal=SIGKILL
KillMode=mixed
TimeoutStopSec=10s
OOMPolicy=continue
OOMScoreAdjust=-500
MemorySwapMax=0
LimitNOFILE=65536
TasksMax=infinity
CPUWeight=1000
NoNewPrivileges=yes

[Install]
WantedBy=multi-user.target
"""
    return unit_files.with_checksum_header(UNIT, text)


def is_installed(unit_dir: Path) -> bool:
    """Return whether the unit exists and runs this installation of hasys."""
    return (unit_dir / UNIT).exists() and unit_files.runs_this_installation(unit_dir / UNIT)


def write_unit(unit_dir: Path, on_warning: ProgressCallback) -> None:
    unit_files.write_units({UNIT: render_unit()}, unit_dir, Registry().directory, on_warning)


def unregister(name: str, unit_dir: Path, on_progress: ProgressCallback) -> None:
    """Stop serving a cluster, and remove the unit with the last one. Raises ``Refused`` or ``TimedOut``."""
    registry = Registry()
    registry.remove(name)
    if not wait_until(lambda: name not in registry.published(), TIMEOUT_SECONDS):
        raise TimedOut(
            msg(
                "shared_witness.stop_timeout",
                "the store of {name} has not stopped; check its disk, or run 'systemctl restart {unit}'",
                name=name,
                unit=UNIT,
            )
        )
    on_progress(msg("shared_witness.removed", t"the shared witness no longer serves {name}"))
    if not registry.links() and (unit_dir / UNIT).exists():
        if systemd.is_running():
            systemd.stop_and_disable(UNIT, [UNIT], systemd.TIMEOUT_SECONDS)
        (unit_dir / UNIT).unlink()
        if systemd.is_running():
            systemd.reload()
        on_progress(msg("install.node_removed", "stopped and removed {unit}", unit=UNIT))
    if not any(registry.directory.iterdir()):
        registry.directory.rmdir()
