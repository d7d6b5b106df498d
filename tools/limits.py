"""Generate the reference page of fixed timeouts and limits. Each row shows a constant from the code."""

from hasys.api.schema import fence_levels
from hasys.api.schema.node_steps import replies
from hasys.api.server import agent_reports
from hasys.comparison import discovery, job_usage, machine, named_ports
from hasys.comparison.software import digests, listing, search
from hasys.features.protect.steps.proof import late_saving, web_sites
from hasys.features.protect.steps.services import path_selection
from hasys.features.protect.steps.services.generated import restart_loops, start_lines
from hasys.guard import agent_restart
from hasys.model import crontab, shell_variables
from hasys.monitors import interface_health, monitor_state_machine, network_monitor, threads
from hasys.node import file_triggered_operation_runner
from hasys.node.supervision import supervisor
from hasys.placement import backoff, group_redundancy_check, role_table_outcomes, switchover_stop_supervisor
from hasys.reconciler.connection_sync import scanner, tickler, wire
from hasys.reconciler.host import boot_hook, delegated_operations, process_restarter
from hasys.reconciler.monitoring import monitor_manager
from hasys.reconciler.network import connection_holds
from hasys.resources import disk_threads, read_budget
from hasys.resources.application import output_files, service_restart_supervisor
from hasys.resources.postgresql import server as postgresql_server
from hasys.resources.scheduled_jobs import job_files
from hasys.resources.virtual_ip import announce
from hasys.resources.virtual_ip import driver as virtual_ip
from hasys.resources.virtual_ip.busy_connections import Activity
from hasys.resources.volume import shared_disk
from hasys.util import files, name_service, worker, worker_child


def format_seconds(*seconds: float) -> str:
    """Format durations for the page: in minutes from 120 s upward, and otherwise as a list of seconds."""
    if seconds[0] >= 120:
        return f"{seconds[0] / 60:g} min"
    return ", ".join(f"{value:g}" for value in seconds) + " s"


def format_bytes(count: int) -> str:
    """Format a byte count in KiB or MiB."""
    return f"{count / (1 << 20):g} MiB" if count >= 1 << 20 else f"{count / 1024:g} KiB"


SECTIONS: dict[str, list[tuple[str, str]]] = {
    "Groups": [
        (
            "Delay before a group is retried on a node where it failed",
            format_seconds(role_table_outcomes.FORGET_FAILURES_SECONDS),
        ),
        ("Initial backoff for a group that failed on every node", format_seconds(backoff.MIN_RETRY_SECONDS)),
        ("Maximum of that backoff, which doubles with each failure", format_seconds(backoff.MAX_RETRY_SECONDS)),
        (
            "Graceful stop timeout on a node that is cut off from clients",
            format_seconds(switchover_stop_supervisor.CUT_OFF_STOP_SECONDS),
        ),
        (
            "Time that a change must last before `RedundancyLost` or `RedundancyBack` is recorded",
            format_seconds(group_redundancy_check.STABLE_SECONDS),
        ),
        (
            "Interval of the check for anything that would prevent the release of a shared disk",
            format_seconds(shared_disk.POLLS_PER_RISK_CHECK * shared_disk.POLL_SECONDS),
        ),
    ],
    "Networks": [
        (
            "Probe interval for a gateway or another member",
            format_seconds(network_monitor.PROBE_INTERVAL_SECONDS),
        ),
        ("Probe interval while a response is missing", format_seconds(network_monitor.FAST_PROBE_INTERVAL_SECONDS)),
        ("Consecutive missed probes that are tolerated", str(interface_health.MAX_MISSED_PROBES)),
        ("Initial hold-down time for a recovered interface", format_seconds(interface_health.MIN_HOLD_DOWN_SECONDS)),
        (
            "Maximum hold-down time, which doubles with each loss",
            format_seconds(interface_health.MAX_HOLD_DOWN_SECONDS),
        ),
        ("Time after which the hold-down time is reset", format_seconds(interface_health.FLAP_RESET_SECONDS)),
    ],
    "Virtual IPs": [
        (
            "Times of the announcements after a node acquires an address",
            format_seconds(*announce.BURST_OFFSETS_SECONDS),
        ),
        ("Interval of later announcements", "`announceInterval`"),
        (
            "Longest time for which a stop or a start admits no connection",
            format_seconds(connection_holds.CLOSED_SECONDS),
        ),
        (
            "Time for which a stop waits for short requests",
            format_seconds(connection_holds.DRAIN_SECONDS[Activity.IN_FLIGHT]),
        ),
        (
            "Time for which a stop waits for the accept queues",
            format_seconds(connection_holds.DRAIN_SECONDS[Activity.UNACCEPTED]),
        ),
        (
            "Time after a group's start in which connections still wait",
            format_seconds(connection_holds.LISTEN_GRACE_SECONDS),
        ),
        ("Pauses between the rounds of tickle ACKs", format_seconds(*tickler.ROUND_DELAYS_SECONDS)),
        ("Connections of one address that get tickle ACKs", f"{wire.MAX_CONNECTIONS:,}"),
        ("Minimum interval between scans for new connections", format_seconds(scanner.MIN_SCAN_INTERVAL_SECONDS)),
        ("Interval between scans while no client connects", format_seconds(scanner.IDLE_SCAN_INTERVAL_SECONDS)),
        ("Time after which a missing interface is considered lost", format_seconds(virtual_ip.LINK_GRACE_SECONDS)),
        (
            "Minimum interval of announcements that defend the address against another machine",
            format_seconds(virtual_ip.DEFEND_INTERVAL_SECONDS),
        ),
        ("Minimum interval of `AddressTaken` events", format_seconds(virtual_ip.CLAIM_EVENT_INTERVAL_SECONDS)),
    ],
    "Programs": [
        (
            "Run time after which the restart count is reset (or 10 x `startTime`, if longer)",
            format_seconds(service_restart_supervisor.STABLE_RUN_SECONDS),
        ),
        ("Size at which a program's output file is truncated", format_bytes(output_files.TRUNCATE_AT_BYTES)),
        ("Output retained after truncation", format_bytes(output_files.RETAINED_BYTES)),
        ("Output shown by `hasys describe`", format_bytes(output_files.TAIL_BYTES)),
        (
            "Output buffered while the agent is down, after which the program blocks",
            format_bytes(output_files.PIPE_BYTES),
        ),
        ("Retry interval for a failed common start", format_seconds(boot_hook.RETRY_SECONDS)),
        ("Maximum attempts to run a fence agent", str(fence_levels.MAX_ATTEMPTS)),
    ],
    "Monitors": [
        (
            "Healthy time after which the restart count is reset (or 10 x `startTime`, if longer)",
            format_seconds(monitor_state_machine.MIN_STABLE_SECONDS),
        ),
        (
            "Delay before restarts resume after the restart limit is reached",
            format_seconds(monitor_state_machine.RETRY_RESTARTS_SECONDS),
        ),
        ("Maximum concurrent blocking checks per node", str(threads.MAX_THREADS)),
        ("Reporting interval of a node's live metrics", format_seconds(monitor_manager.METRICS_INTERVAL_SECONDS)),
    ],
    "Files of users and applications": [
        (
            "Configuration file, unless a row below applies; a larger file, a pipe or a device counts as unreadable",
            format_bytes(files.MAX_TEXT_BYTES),
        ),
        (
            "Configuration file of PostgreSQL or Redis together with its includes; its lines; its includes",
            f"{format_bytes(read_budget.MAX_BYTES)}; {read_budget.MAX_LINES:,}; {read_budget.MAX_INCLUDES:,}",
        ),
        ("One line of such a file", format_bytes(read_budget.MAX_LINE_BYTES)),
        (
            "Program of a scheduled job in a directory such as `/etc/cron.daily`",
            format_bytes(job_files.MAX_PROGRAM_BYTES),
        ),
        ("PID file or lock file of PostgreSQL", format_bytes(files.MAX_NOTE_BYTES)),
        (
            "Wait for a secret file, a key, a fence agent's file or the configuration of Redis",
            format_seconds(disk_threads.TIMEOUT_SECONDS),
        ),
        (
            "Wait for a read of a ConfigFile, or for the configuration files that PostgreSQL replicas share",
            format_seconds(disk_threads.LONG_TIMEOUT_SECONDS),
        ),
        ("Wait for PostgreSQL's log file at a start", format_seconds(disk_threads.TIMEOUT_SECONDS)),
        ("Wait for that file at an exit", format_seconds(postgresql_server.START_LOG_TIMEOUT_SECONDS)),
        (
            "Beginning of a crontab, script or unit that is searched for jobs and dependencies",
            format_bytes(machine.MAX_TEXT_BYTES),
        ),
        ("Beginning of a crontab's command that identifies its job", format_bytes(crontab.MAX_SHOWN_CHARS)),
        ("Scripts that are read for one job", str(job_usage.MAX_SCRIPTS)),
        ("Paths and commands that are followed in each of them", str(job_usage.MAX_PATHS)),
        ("Words of a command that are searched for programs", str(discovery.MAX_ARGUMENTS)),
        ("Lines between the settings for a host and for its port", str(named_ports.MAX_DISTANCE)),
        ("Entries that are compared in one program without a package", f"{listing.MAX_ENTRIES:,}"),
        ("Part of each of its files that is compared, half at each end", format_bytes(digests.MAX_HASHED_BYTES)),
        ("Programs or modules that are compared in a shared directory", str(search.MAX_PARTS)),
        ("Beginning of a Python distribution's `RECORD` that is read", format_bytes(listing.MAX_RECORD_BYTES)),
        (
            "Time that the comparison or the check of jobs may spend on one file or lookup; in total",
            f"{format_seconds(worker.STALL_SECONDS)}; {format_seconds(worker.CALL_SECONDS)}",
        ),
        ("Memory of each of these two checks", f"{worker_child.MAX_MEMORY_BYTES >> 20:,} MiB"),
        (
            "Wait for the user database; with an earlier answer, or during an outage",
            f"{format_seconds(name_service.TIMEOUT_SECONDS)}; {format_seconds(name_service.SHORT_TIMEOUT_SECONDS)}",
        ),
        ("Length of a path that a file mentions", format_bytes(shell_variables.MAX_PATH_CHARS)),
        (
            "`hasys protect`: configuration file that is searched for paths and for other services",
            format_bytes(path_selection.MAX_CONFIG_BYTES),
        ),
        ("`hasys protect`: such files of one service", f"{path_selection.MAX_CONFIG_FILES:,}"),
        ("`hasys protect`: files of a web server that are searched for its sites", f"{web_sites.MAX_FILES:,}"),
        (
            "`hasys protect`: program that is searched for a setting that delays saving",
            format_bytes(late_saving.MAX_PROGRAM_BYTES),
        ),
        ("`hasys protect`: script that starts a program without a unit", format_bytes(start_lines.MAX_SCRIPT_BYTES)),
        ("`hasys protect`: such scripts for one line of rc.local or a crontab", str(start_lines.MAX_SCRIPTS)),
        ("`hasys protect`: words in them that are tried as paths", f"{start_lines.MAX_WORDS:,}"),
        ("`hasys protect`: loops, and functions, that are examined in each", str(restart_loops.MAX_BLOCKS)),
    ],
    "Commands": [
        (
            "Default `--timeout` of `hasys node exec`, after which the command is killed",
            format_seconds(delegated_operations.DEFAULT_TIMEOUT_SECONDS),
        ),
        ("Maximum concurrent commands per node", str(delegated_operations.MAX_CONCURRENT)),
        (
            "End of a command's output that `hasys events --history` retains",
            format_bytes(agent_reports.MAX_OUTPUT_CHARS),
        ),
        ("Maximum reply of a node to one step of a hasys command", format_bytes(replies.MAX_REPLY_BYTES)),
        ("Poll interval of `hasys command-files`", format_seconds(file_triggered_operation_runner.POLL_SECONDS)),
        ("Time for which groups survive a planned restart of the agent", format_seconds(agent_restart.GRACE_SECONDS)),
        (
            "`hasys node restart-process`: time for the process to exit before it is killed",
            format_seconds(process_restarter.KILL_GRACE_SECONDS),
        ),
        (
            "`hasys node restart-process`: time for the new process to start",
            format_seconds(process_restarter.RESTART_TIMEOUT_SECONDS),
        ),
        (
            "`hasys node run`: delays before consecutive restarts",
            format_seconds(*supervisor.BACKOFF_SECONDS),
        ),
        (
            "`hasys node run`: uptime after which a process is restarted without delay",
            format_seconds(supervisor.HEALTHY_UPTIME_SECONDS),
        ),
    ],
}


def render_page(notice: str) -> str:
    """Return the Markdown page. ``notice`` is the comment that marks the page as generated."""
    lines = ["# Fixed timeouts and limits", "", notice]
    lines += ["For configurable values, see [manifests](manifests.md) and [settings](settings.md). For the limits of the store, see",
              "[architecture](../development/architecture/README.md#limits-of-the-store)."]  # fmt: skip
    for title, rows in SECTIONS.items():
        lines += [
            "",
            f"## {title}",
            "",
            "| Limit | Value |",
            "|---|--:|",
            *(f"| {description} | {value} |" for description, value in rows),
        ]
    return "\n".join(lines) + "\n"
