"""Open a replicated PostgreSQL database without hasys, and close it again. The functions block.

The configuration files stay as they are, so clients keep their access and TLS, and the distribution's unit stays
blocked. Command-line options override the settings that make sense only in a cluster.
"""

import shlex
from collections.abc import Sequence
from dataclasses import replace

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.standalone.units import DATABASE_TIMEOUT_SECONDS, RESTART, command_line, shell
from hasys.resources.postgresql import control_data, unlogged_table_preservation
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.control_data import ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.slots.files import remove_managed_slots
from hasys.resources.postgresql.upgrade.pg_upgrade import STATS_IN_MEMORY_VERSION

_SIGNAL_TEXT = "standalone\n"
"""Distinguishes our ``recovery.signal`` from that of a restore. PostgreSQL ignores the content."""
_TIMELINE_GAP = 16
"""The timelines that are left to promotions on other nodes, of which this node may not have heard."""
_SETTINGS = {
    "synchronous_standby_names": "",
    "restart_after_crash": "on",
    "hot_standby": "off",  # Otherwise pg_isready would succeed before the server accepts writes.
    "restore_command": "false",
    "recovery_min_apply_delay": "0",
}


def check_usable(cluster: PostgresCluster, system: str) -> None:
    """Raise ``Refused`` unless the data is a complete replica of the database with this system identifier."""
    signal, history = cluster.data / "recovery.signal", control_data.read_history(cluster)
    is_restoring = signal.exists() and read_file(signal) != _SIGNAL_TEXT
    if is_restoring or not history.system or system not in ("", history.system):
        raise Refused(
            msg("standalone.database_unusable", "{path} has no complete replica of the database", path=cluster.data)
        )


def render_service(cluster: PostgresCluster, *, has_backups: bool) -> Sequence[str]:
    """Return the section ``[Service]`` of a unit that has started once the server accepts writes."""
    settings = {"config_file": cluster.config, "hba_file": cluster.hba, "ident_file": cluster.ident, **_SETTINGS}
    settings["recovery_target_timeline"] = str(control_data.read_history(cluster).timeline)
    if has_backups:  # hasys's archive command is gone after a reboot, and the WAL would fill the disk.
        settings["archive_mode"] = "off"
    if cluster.version < STATS_IN_MEMORY_VERSION:
        settings["stats_temp_directory"] = "pg_stat_tmp"
    options = (word for name, value in settings.items() for word in ("-c", f"{name}={value}"))
    is_ready = shlex.join([cluster.program("pg_isready"), "-q", "-h", str(cluster.socket_dir), "-p", str(cluster.port)])
    sockets = shlex.quote(str(cluster.socket_dir))
    return (
        f"User={cluster.user}",
        f"ExecStartPre=+{shell(f'test -d {sockets} || install -d -m 2775 -o {shlex.quote(cluster.user)} {sockets}')}",
        f"ExecStart={command_line(cluster.program('postgres'), '-D', str(cluster.data), *options)}",
        f"ExecStartPost={shell(f'until {is_ready}; do kill -0 $MAINPID || exit 1; sleep 0.2; done')}",
        "KillMode=mixed", "KillSignal=SIGINT", "TimeoutStartSec=infinity", f"TimeoutStopSec={DATABASE_TIMEOUT_SECONDS}",
        *RESTART,
    )  # fmt: skip


def open_for_writing(cluster: PostgresCluster, highest_timeline: int) -> None:
    """Make the next start of the stopped server end as a primary. The call can be repeated.

    A standby replays its WAL and then begins a timeline of its own, by which other replicas recognize a divergence.
    """
    control, timeline = control_data.read_control(cluster), control_data.read_history(cluster).timeline
    is_primary = control is not None and control.was_primary
    unlogged_table_preservation.restore_init_forks(cluster)
    remove_managed_slots(cluster, is_primary=is_primary)
    marker = control_data.read_marker(cluster) if is_primary else ReplicaMarker()
    control_data.write_marker(cluster, replace(marker, may_have_local_commits=True))
    control_data.remove_signal_files(cluster)
    if not is_primary:
        control_data.reserve_timelines(cluster, timeline, max(timeline, highest_timeline) + _TIMELINE_GAP)
        write_file(cluster.data / "recovery.signal", _SIGNAL_TEXT, cluster.user)


def close(cluster: PostgresCluster) -> None:
    """Leave the stopped server as a former primary whose commits no other replica has."""
    if (history := control_data.read_history(cluster)).was_primary:
        marker = ReplicaMarker(ReplicaMarkerKind.PRIMARY, history.timeline, may_have_local_commits=True)
        control_data.write_marker(cluster, marker)
    control_data.write_standby_signal(cluster)
    (cluster.data / "recovery.signal").unlink(missing_ok=True)
    control_data.remove_placeholder_history_files(cluster)
