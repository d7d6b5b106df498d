"""Generate the reference page of fixed timeouts and limits. Each row shows a constant from the code."""

from __future__ import annotations

from hasys.api.server import agent_reports
from hasys.monitors import interface_health, monitor_state_machine, network_monitor, threads
from hasys.node import supervisor, trigger_file_watcher
from hasys.placement import backoff, redundancy, role_table_outcomes, switchover_progress
from hasys.reconciler import delegated_operations, monitor_manager, node_boot_hook, process_restart
from hasys.resources import fence_agent
from hasys.resources.application import output_files, supervision
from hasys.resources.virtual_ip import announce
from hasys.resources.virtual_ip import driver as virtual_ip
from hasys.resources.volume import shared_disk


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
            "a node where the group failed is tried again after",
            format_seconds(role_table_outcomes.FORGET_FAILURES_SECONDS),
        ),
        ("a group that failed on every node is tried again after", format_seconds(backoff.MIN_RETRY_SECONDS)),
        ("doubled each time, up to", format_seconds(backoff.MAX_RETRY_SECONDS)),
        (
            "a node that is cut off from clients gets this long for an orderly stop",
            format_seconds(switchover_progress.CUT_OFF_STOP_SECONDS),
        ),
        ("`RedundancyLost` and `RedundancyBack` come when it has lasted", format_seconds(redundancy.STABLE_SECONDS)),
        (
            "each shared disk is asked what would keep it here each",
            format_seconds(shared_disk.POLLS_PER_RISK_CHECK * shared_disk.POLL_SECONDS),
        ),
    ],
    "Networks": [
        (
            "a neighbour (a gateway, another member) is asked each",
            format_seconds(network_monitor.PROBE_INTERVAL_SECONDS),
        ),
        ("while its answer is missing: each", format_seconds(network_monitor.FAST_PROBE_INTERVAL_SECONDS)),
        ("missing answers in a row that are forgiven", str(interface_health.MAX_MISSED_PROBES)),
        ("an interface that came back counts again after", format_seconds(interface_health.MIN_HOLD_DOWN_SECONDS)),
        ("doubled each time it is lost again, up to", format_seconds(interface_health.MAX_HOLD_DOWN_SECONDS)),
        ("earlier losses are forgotten after", format_seconds(interface_health.FLAP_RESET_SECONDS)),
    ],
    "Virtual IPs": [
        ("the new node announces the address after", format_seconds(*announce.BURST_OFFSETS_SECONDS)),
        ("then each", "`announceInterval`"),
        ("an interface that is missing counts as lost after", format_seconds(virtual_ip.LINK_GRACE_SECONDS)),
        (
            "against another machine with the address it is announced at most each",
            format_seconds(virtual_ip.DEFEND_INTERVAL_SECONDS),
        ),
        ("the event `AddressTaken` comes at most each", format_seconds(virtual_ip.CLAIM_EVENT_INTERVAL_SECONDS)),
    ],
    "Programs": [
        (
            "earlier restarts are forgotten after a run of (or of 10 x `startTime`, if longer)",
            format_seconds(supervision.STABLE_RUN_SECONDS),
        ),
        ("the file of a program's output is cut at", format_bytes(output_files.TRUNCATE_AT_BYTES)),
        ("to its last", format_bytes(output_files.RETAINED_BYTES)),
        ("`hasys describe` shows the last", format_bytes(output_files.TAIL_BYTES)),
        (
            "a program that prints more than this while the agent is away waits for the agent",
            format_bytes(output_files.PIPE_BYTES),
        ),
        ("a common start that failed is tried again each", format_seconds(node_boot_hook.RETRY_SECONDS)),
        ("a fence agent is tried so many times", str(fence_agent.MAX_ATTEMPTS)),
    ],
    "Monitors": [
        (
            "earlier restarts are forgotten after being well for (or for 10 x `startTime`, if longer)",
            format_seconds(monitor_state_machine.MIN_STABLE_SECONDS),
        ),
        (
            "restarts that were used up are tried again after",
            format_seconds(monitor_state_machine.RETRY_RESTARTS_SECONDS),
        ),
        ("checks that block, at once on a node", str(threads.MAX_THREADS)),
        ("live figures of a node are told each", format_seconds(monitor_manager.METRICS_INTERVAL_SECONDS)),
    ],
    "Commands": [
        (
            "`hasys run`: the command is killed after, unless `--timeout` says otherwise",
            format_seconds(delegated_operations.DEFAULT_TIMEOUT_SECONDS),
        ),
        ("commands at once on a node", str(delegated_operations.MAX_CONCURRENT)),
        ("`hasys history` keeps of its output the last", format_bytes(agent_reports.MAX_OUTPUT_CHARS)),
        ("`hasys command-files` looks each", format_seconds(trigger_file_watcher.POLL_SECONDS)),
        (
            "`hasys node restart-process`: a process that does not end is killed after",
            format_seconds(process_restart.KILL_GRACE_SECONDS),
        ),
        ("a new one must run within", format_seconds(process_restart.RESTART_TIMEOUT_SECONDS)),
        (
            "`hasys node run`: pauses before the first, second ... restart in a row",
            format_seconds(*supervisor.BACKOFF_SECONDS),
        ),
        (
            "a process that lived longer than this is restarted at once",
            format_seconds(supervisor.HEALTHY_UPTIME_SECONDS),
        ),
    ],
}


def render_page(notice: str) -> str:
    """Return the Markdown page. ``notice`` is the comment that marks the page as generated."""
    lines = ["# Times and limits that are no settings", "", notice]
    lines += ["What can be set is in [manifests](manifests.md) and [settings](settings.md); the limits of the store are in",
              "[architecture](../architecture/README.md#limits-of-the-store)."]  # fmt: skip
    for title, rows in SECTIONS.items():
        lines += [
            "",
            f"## {title}",
            "",
            "| | |",
            "|---|--:|",
            *(f"| {description} | {value} |" for description, value in rows),
        ]
    return "\n".join(lines) + "\n"
