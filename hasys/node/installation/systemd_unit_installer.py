"""Render, install and remove the systemd units of a node or witness."""

import os
import shlex
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.doctor.firewall import check_firewall
from hasys.node.doctor.host_checks import find_blocking_problems
from hasys.node.installation import package_hook_files, runtime_cleanup, unit_files
from hasys.node.process_entry import hasys_command
from hasys.node.shared_witness import service as shared_service
from hasys.node.shared_witness.registry import Registry
from hasys.node.supervision.process_specs import member_roles, restart_statuses
from hasys.util import systemd
from hasys.util.installation import lasting_python
from hasys.workflows.progress import ProgressCallback, ignore_progress

UNIT_DIR = systemd.UNIT_DIR
HAND_OVER_TIMEOUT_SECONDS = 3700.0
"""How long a stopping node waits for its groups to move: the longest possible stop timeout plus a margin."""
_COMMAND_FILES_ROLE = "command-files"
_BOOT_ROLE = "boot"
_ROLE_DESCRIPTIONS = {
    "store": "store: consensus, API, controllers",
    "guard": "guard: holds the lease and fences when it expires",
    "agent": "agent: runs the resources",
    "telemetry": "telemetry: exports metrics and traces",
    "health": "health: responds to the health checks of load balancers",
}


@dataclass(frozen=True, slots=True)
class CommandFileWatchConfig:
    """A directory to watch for command files, and the client settings with which they are executed."""

    directory: Path
    settings: Path


def install_service(
    path: Path,
    *,
    start: bool,
    command_files: CommandFileWatchConfig | None = None,
    unit_dir: Path | None = None,
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
    on_written: Callable[[Path], None] = lambda _: None,
) -> None:
    """Write the units for the node.yaml at ``path``. With ``start``, the node is running when this function returns.

    ``command_files`` adds a unit that watches a directory for command files. ``on_written`` receives the path of each
    unit. Raises ``Refused`` with advice on how to fix the problem.
    """
    unit_dir = unit_dir or UNIT_DIR
    config = load(path)
    units = render_units(config, render_command_files_unit(config, command_files) if command_files else "")
    if start and not systemd.is_running():
        raise Refused(
            msg(
                "install.no_systemd",
                "systemd is not running on this machine; start the node in the foreground with 'hasys node run'",
            )
        )
    if not os.access(unit_dir, os.W_OK):
        raise Refused(
            msg(
                "install.root_required_to_install",
                "cannot write to {directory}; run 'hasys install --config {path} --start' as root",
                directory=unit_dir,
                path=shell_word(path),
            )
        )
    if command_files:
        command_files.directory.mkdir(mode=0o750, parents=True, exist_ok=True)
    unit_files.write_units(units, unit_dir, config.path.parent, on_warning)
    package_hook_files.install(config, unit_dir, on_warning)
    for name in units:
        on_written(unit_dir / name)
    if start:
        warn_about_firewall(config, on_warning)
        for line in find_blocking_problems() if config.me.runs_groups else ():
            on_warning(
                msg("install.cannot_run_groups", "warning: no group can run on this machine: {reason}", reason=line)
            )
        systemd.enable_and_start(node_unit_name(config))
        on_progress(
            msg(
                "install.node_started",
                "{unit} is running; view its log with: journalctl -u 'hasys-{instance}*'",
                unit=node_unit_name(config),
                instance=config.instance,
            )
        )
    else:
        on_progress(
            msg(
                "install.next_step",
                "next, run: systemctl daemon-reload && systemctl enable --now {unit}",
                unit=node_unit_name(config),
            )
        )


def warn_about_firewall(config: NodeConfig, on_warning: ProgressCallback) -> None:
    finding = check_firewall(config.me, members=config.members)
    if finding is not None and finding.fix:
        on_warning(
            msg("install.firewall_warning", "warning: {message}: {advice}", message=finding.detail, advice=finding.fix)
        )


def remove_service(config: NodeConfig, on_progress: ProgressCallback, unit_dir: Path | None = None) -> None:
    """Stop the node, which hands over its groups, and remove its units. Do nothing if there are no units.

    Raises ``Refused`` or ``TimedOut``, in which case the units remain.
    """
    unit_dir = unit_dir or UNIT_DIR
    if name := Registry().name_of(config):
        shared_service.unregister(name, unit_dir, on_progress)
    elif not remove_units(config, on_progress, unit_dir):
        on_progress(
            msg(
                "install.no_node_units", "no units of {node} found in {directory}", node=config.name, directory=unit_dir
            )
        )
        return
    if systemd.is_running():
        runtime_cleanup.clean_up_after_removal(config)


def remove_units(config: NodeConfig, on_progress: ProgressCallback, unit_dir: Path) -> bool:
    """Stop and remove the member's own units, and return whether it had any. Its run directory is kept."""
    role_units = [unit for unit in _role_unit_names(config) if (unit_dir / unit).exists()]
    installed = [unit for unit in (node_unit_name(config), *role_units) if (unit_dir / unit).exists()]
    if not installed:
        return False
    if not os.access(unit_dir, os.W_OK):
        raise Refused(
            msg("install.root_required", "cannot write to {directory}; run this command as root", directory=unit_dir)
        )
    if systemd.is_running():
        common_stop_timeout = config.common_stop.timeout if config.common_stop else 0.0
        systemd.stop_and_disable(
            node_unit_name(config),
            role_units,
            HAND_OVER_TIMEOUT_SECONDS + common_stop_timeout + systemd.TIMEOUT_SECONDS,
        )
    for unit in installed:
        (unit_dir / unit).unlink()
    package_hook_files.remove(config, unit_dir, on_progress)
    if systemd.is_running():
        systemd.reload()
    on_progress(msg("install.node_removed", "stopped and removed {unit}", unit=node_unit_name(config)))
    return True


def is_service_installed(config: NodeConfig) -> bool:
    """Return whether this machine has the units of the node."""
    return (UNIT_DIR / node_unit_name(config)).exists()


def stop_service(config: NodeConfig) -> None:
    """Stop the node and all its processes if systemd runs them. Raises ``Refused`` or ``TimedOut``."""
    if name := Registry().name_of(config):
        shared_service.unregister(name, UNIT_DIR, ignore_progress)
    elif systemd.is_running() and is_service_installed(config):
        role_units = [unit for unit in _role_unit_names(config) if (UNIT_DIR / unit).exists()]
        common_stop_timeout = config.common_stop.timeout if config.common_stop else 0.0
        timeout = HAND_OVER_TIMEOUT_SECONDS + common_stop_timeout + systemd.TIMEOUT_SECONDS
        systemd.stop(node_unit_name(config), role_units, timeout)


def remove_drop_ins(config: NodeConfig) -> None:
    """Remove the overrides that ``systemctl edit`` created for the units of a node that has left permanently."""
    for unit in (node_unit_name(config), *_role_unit_names(config)):
        shutil.rmtree(UNIT_DIR / f"{unit}.d", ignore_errors=True)


def _role_unit_names(config: NodeConfig) -> list[str]:
    """Return the names of all units that a node can have, except the main unit."""
    return [role_unit_name(config, role) for role in (*_ROLE_DESCRIPTIONS, _COMMAND_FILES_ROLE, _BOOT_ROLE)]


def node_unit_name(config: NodeConfig) -> str:
    """Return the name of the main unit, which starts and stops the whole node."""
    return f"hasys-{config.instance}.service"


def render_units(config: NodeConfig, command_files_unit: str = "") -> dict[str, str]:
    """Return the content of each unit of this member, keyed by file name.

    ``command_files_unit`` is the content of the optional unit for command files.
    """
    roles = member_roles(config)
    units = {role_unit_name(config, role): _render_role_unit(config, role) for role in roles}
    if command_files_unit:
        units[role_unit_name(config, _COMMAND_FILES_ROLE)] = command_files_unit
    if config.me.runs_groups:
        units[role_unit_name(config, _BOOT_ROLE)] = _render_boot_unit(config)
    units[node_unit_name(config)] = _render_node_unit(config, list(units))
    return {name: unit_files.with_checksum_header(name, text) for name, text in units.items()}


def role_unit_name(config: NodeConfig, role: str) -> str:
    """Return the name of the unit that runs one process of the node."""
    return f"hasys-{config.instance}-{role}.service"


def _render_role_unit(config: NodeConfig, role: str) -> str:
    after = "network.target"
    if role == "agent":
        after += f" {role_unit_name(config, 'guard')}"
    ordering = _GUARD_ORDERING if role == "guard" else f"After={after}\n"
    return f"""\
[Unit]
Description=hasys {_ROLE_DESCRIPTIONS[role]} ({config.name} of {config.cluster})
{ordering}PartOf={node_unit_name(config)}
StartLimitIntervalSec=0

[Service]
Type=notify
SyslogIdentifier=hasys
ExecStart={_quote_for_unit(_unit_command(config, role, "run"))}
{_restart_condition(config, role)}
{_RESTART_SETTINGS.get(role, "RestartSec=200ms")}
WatchdogSec={_watchdog_seconds(config, role):g}s
WatchdogSignal=SIGKILL
KillMode=process
TimeoutStartSec=infinity
TimeoutStopSec=10s
{_RESOURCE_SETTINGS[role]}
[Install]
WantedBy={node_unit_name(config)}
"""


_GUARD_ORDERING = """\
DefaultDependencies=no
Conflicts=shutdown.target
Before=network-pre.target shutdown.target
Wants=network-pre.target
After=local-fs.target nftables.service
After=systemd-modules-load.service systemd-sysctl.service systemd-tmpfiles-setup.service
"""
"""The ordering that starts the guard before the network.

By default a service starts after sysinit.target. On cloud images the network starts *before* that target (cloud-init),
and systemd would break the resulting cycle by skipping the network, D-Bus or the guard.
"""
_STOPPED_AFTER_NODE = (
    "network-online.target", "networking.service", "NetworkManager.service", "systemd-networkd.service",
    "remote-fs.target", "dbus.service", "drbd.service", "iscsid.service", "open-iscsi.service", "iscsi.service",
    "multipathd.service", "blk-availability.service", "libvirtd.service", "virtqemud.service", "libvirt-guests.service",
    "virt-guest-shutdown.target", "sssd.service", "nslcd.service", "drbd-graceful-shutdown.service",
    "drbd-graceful-disconnect.service", "drbd-graceful-down.service",
)  # fmt: skip
"""Units that systemd must stop only after the node's main unit during a shutdown.

Groups may need these units until they have moved, also for their stop commands and user lookups. libvirt-guests would
even save a virtual machine and later resume it on top of newer data. Docker is not listed, because a group may stop
Docker itself, and that stop would wait for this ordering.
"""
_RESOURCE_SETTINGS = {
    "store": "OOMScoreAdjust=-500\nLimitNOFILE=65536\nLimitMEMLOCK=infinity\nCPUWeight=1000\n",
    "guard": "OOMScoreAdjust=-1000\nLimitMEMLOCK=infinity\nLimitRTPRIO=99\n"
    "FileDescriptorStoreMax=2\nEnvironment=FDSTORE=2\n",  # Keeps the watchdog open during a restart.
    "agent": "OOMScoreAdjust=-500\nDelegate=yes\nTasksMax=infinity\n",
    "telemetry": "OOMScoreAdjust=500\nMemoryMax=300M\nNice=10\n",
    "health": "OOMScoreAdjust=-500\nMemoryMax=300M\n",
}
"""Resource settings for the unit of each role.

The guard is the last process to be killed when memory is short. Its descriptor store is explained in
:mod:`hasys.linux.sd_notify`. Stopping the agent's unit stops only the agent process, never the programs that it runs.
With cgroup v1, those programs stay in the agent's cgroup of each controller, so its limits would apply to them.
"""
_RESTART_SETTINGS = {
    "guard": "RestartSec=0\nExecStopPost=/bin/sh -c 'case $$EXIT_STATUS in 0|KILL) ;; *) sleep 0.2 ;; esac'",
}
"""Restart settings for the roles that are not restarted after the default short delay.

systemd may extend any restart delay by up to 250 ms (its timer accuracy, see sd_event_add_time(3)). A killed guard
would then return too late to keep its lease under the ``fast`` profile. The guard therefore pauses only after it has
exited with an error, which is likely to recur.
"""


def _restart_condition(config: NodeConfig, role: str) -> str:
    if (statuses := restart_statuses(config, role)) is None:
        return "Restart=always"
    return f"Restart=on-success\nRestartForceExitStatus={' '.join(map(str, statuses))}"


def _watchdog_seconds(config: NodeConfig, role: str) -> float:
    """Return the time without a keep-alive after which systemd kills and restarts a hung process.

    The agent must be back before the guard's grace period for it expires. The guard must outlast a pause of the
    machine, because a new one fences the groups; the agent kills a hung guard much sooner. A store may be waiting for a
    slow disk.
    """
    agent_timeout = config.initial_cluster_timing().agent_grace / 2
    return {"agent": agent_timeout, "guard": 60.0, "store": 30.0, "telemetry": 30.0, "health": 10.0}[role]


def render_command_files_unit(config: NodeConfig, command_files: CommandFileWatchConfig) -> str:
    """Return the content of the unit that watches a directory for command files. Raises ``Refused``."""
    if not config.me.runs_groups:
        raise Refused(
            msg(
                "install.command_files_on_witness",
                "--command-files: {node} is a witness and runs no groups",
                node=config.name,
            )
        )
    directory, settings_path = command_files.directory, command_files.settings.resolve()
    if not settings_path.is_file():
        raise Refused(
            msg(
                "install.command_files_no_settings",
                "--command-files: no client settings found at {path}; specify them with --context FILE",
                path=settings_path,
            )
        )
    command = [lasting_python(), "-P", "-m", "hasys", "--context", str(settings_path), "command-files"]
    return f"""\
[Unit]
Description=hasys command files in {directory} ({config.name} of {config.cluster})
After={role_unit_name(config, "agent")}
PartOf={node_unit_name(config)}
StartLimitIntervalSec=0

[Service]
SyslogIdentifier=hasys
ExecStart={_quote_for_unit([*command, "--directory", str(directory.resolve()), "--node", config.name])}
Restart=always
RestartSec=5s

[Install]
WantedBy={node_unit_name(config)}
"""


def _render_boot_unit(config: NodeConfig) -> str:
    """Return the unit that protects the replicated directories before any ordinary service or timer starts.

    Nothing requires it and its time is limited, so it cannot block a boot. An ordering before timers.target would not
    be enough, because timers start before that target.
    """
    return f"""\
[Unit]
Description=hasys boot: protects the replicated directories ({config.name} of {config.cluster})
DefaultDependencies=no
Conflicts=shutdown.target
After=local-fs.target
Before=systemd-tmpfiles-setup.service sysinit.target shutdown.target {role_unit_name(config, "agent")}
PartOf={node_unit_name(config)}
ConditionDirectoryNotEmpty={str(config.data_dir / "directories").replace("%", "%%")}

[Service]
Type=oneshot
RemainAfterExit=yes
SyslogIdentifier=hasys
ExecStart={_quote_for_unit([lasting_python(), "-P", "-m", "hasys.cli.boot_hook", str(config.path)])}
TimeoutStartSec=30s
TimeoutStopSec=1s
"""


def _render_node_unit(config: NodeConfig, parts: Sequence[str]) -> str:
    wants = " ".join(parts)
    stop_command = _unit_command(config, "node", "hand-over")
    common_stop_timeout = config.common_stop.timeout if config.common_stop else 0.0
    hand_over = (
        f"ExecStop={_quote_for_unit(stop_command)}\n"
        "NotifyAccess=exec\n"  # The hand-over extends its timeout while a stop makes progress.
        f"TimeoutStopSec={HAND_OVER_TIMEOUT_SECONDS + common_stop_timeout:g}s\n"
    )
    description = "node: switches its groups over when stopped" if config.me.runs_groups else "witness"
    return f"""\
[Unit]
Description=hasys {description} ({config.name} of {config.cluster})
Wants={wants} network-online.target virt-guest-shutdown.target
After={wants} {" ".join(_STOPPED_AFTER_NODE)}

[Service]
Type=oneshot
SyslogIdentifier=hasys
RemainAfterExit=yes
ExecStart=/bin/true
{hand_over if config.me.runs_groups else ""}
[Install]
WantedBy=multi-user.target
"""


def _unit_command(config: NodeConfig, *args: str) -> list[str]:
    return [lasting_python(), *hasys_command(config, *args)[1:]]


def _quote_for_unit(command: list[str]) -> str:
    """Return a command line for ``ExecStart=`` or ``ExecStop=``, with ``%`` escaped for systemd."""
    return shlex.join(command).replace("%", "%%")
