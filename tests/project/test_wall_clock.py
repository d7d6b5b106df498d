"""Check that only the modules listed here read the wall clock.

The wall clock provides timestamps for users. It drives a decision only where a user has asked for a date or a time of
day.
"""

import ast
from pathlib import Path

from tests import ROOT
from tests.proofs import proves

pytestmark = proves("row-24")

PACKAGE = ROOT / "hasys"
WALL_CLOCK_CALLS = {
    ("time", "time"),
    ("time", "time_ns"),
    ("datetime", "now"),
    ("datetime", "utcnow"),
    ("datetime", "today"),
}
ALLOWED_READERS = {
    "api/schema/protobuf_time_conversion.py": "timestamps of objects and events",
    "reconciler/cluster/batched_report_sender.py": "timestamps of the agent's events",
    "reconciler/replicas/directory/worker_supervisor.py": "display of when a replica stopped making progress",
    "directories/storage/ctime_watermark.py": "comparison with file ctimes, which the kernel takes from the same clock",
    "directories/worker/primary_role.py": "display of when a replica got in sync",
    "guard/quorum_override.py": "the start time of an override, for the history",
    "features/backups/restic/repository.py": "the age of a lock, as restic computes it",
    "features/backups/agent/backups/host.py": "the time of a snapshot",
    "features/backups/agent/backups/schedule.py": "the age of snapshots, which outlive every monotonic clock",
    "features/backups/agent/backups/service.py": "the age of an unused cache",
    "features/backups/agent/restores/software.py": (
        "comparison with file ctimes, which the kernel takes from the same clock"
    ),
    "resources/postgresql/backup/primary.py": "the schedule of backups, which has a time of day",
    "features/backups/commands/backup_lists.py": "display of whether a backup is overdue",
    "util/backup_secrets.py": "the name of a secret set",
    "features/backups/workflow/data/setup.py": "the age of backups that a retention time would delete",
    "features/backups/workflow/data/setup_plan.py": "display of which backups a retention time would delete",
    "guard/main.py": "log timestamps",
    "guard/crash_log.py": "the timestamp of a crash report, for the history",
    "guard/freezer.py": "the timestamps of a freeze and a thaw, for the history",
    "lab/registry.py": "the age of a directory that a killed lab left behind",
    "cli/commands/cert.py": "the remaining validity of a certificate",
    "resources/virtual_ip/addresses.py": "display of when a foreign address appeared on the interface",
    "node/certificates/renewal.py": "the renewal time of a certificate",
    "util/credentials.py": "the renewal time of a certificate",
    "api/client/certificate_renewal.py": "the age of the file that marks the last attempt to renew a certificate",
    "api/server/client_certificates.py": "the reuse of a renewal reply, which depends on the date",
    "util/certificate_validity.py": "the validity of a certificate, and whether the clock is before its start",
    "resources/postgresql/certificate.py": "the validity period of a new certificate",
    "node/certificates/pki.py": "the validity period of a new certificate",
    "cli/commands/check.py": "the remaining validity of certificates",
    "cli/output/columns.py": "display of an object's age",
    "directories/clone/passes.py": "comparison with file ctimes, and the time of a backup",
    "features/drills/sandbox/clone.py": "whether a file has just changed, according to its timestamps",
    "features/drills/agent/backups.py": "display of the age of the restored data",
    "features/backups/commands/restore.py": "whether the time that a user wants to restore has come yet",
    "features/backups/agent/restores/gate.py": "the time of the data that a restore replaces",
    "features/backups/agent/restores/service.py": "the time that the binary logs of a replica reach",
    "resources/postgresql/restore/restorer.py": "whether the time that a user wants to restore has come yet",
    "reconciler/kinds/scheduled_jobs.py": "a check just before cron begins a minute",
    "features/drills/agent/scheduler.py": "the scheduled times of drills",
    "features/backups/agent/drill_snapshots.py": (
        "the age of a backup, and the time up to which a replica has binary logs"
    ),
    "features/drills/commands.py": "whether a chosen time is in the future",
    "directories/worker/verification_schedule.py": "the hours and the time of a comparison; a jump only shifts it",
    "monitors/host_metrics.py": "display of a machine's clock",
    "node/doctor/audit_log.py": "the age of a record, which the audit log stamps with the wall clock",
    "node/doctor/confined_services.py": "the age of a denial, which the audit log stamps with the wall clock",
    "node/doctor/connectivity.py": "an initial sequence number that exceeds those of earlier runs",
    "features/backups/steps/kit/capture.py": (
        "the time of a recovery kit, which is compared with the timestamps of files"
    ),
    "node/join_server.py": "the time that a joining machine compares with its own, and log timestamps",
    "node/membership/join.py": "the clock skew between two machines, which affects certificates",
    "cli/output/printing.py": "whether a displayed time is today",
    "node/installation/upgrade_restart.py": (
        "turns of members that upgrade at once; safety depends only on the health checks"
    ),
    "comparison/collector.py": "comparisons with the timestamps of files, and the time of a password change",
    "comparison/write_watch.py": "the time of a write, which is compared with the timestamps of files",
    "comparison/examination.py": "whether a service's certificate has expired",
    "comparison/machine.py": "whether a file's timestamp is too recent for its content to be cached",
    "cli/connection_diagnosis.py": "a message that a certificate has expired",
    "manager/commands/alert_contact.py": "the time in a test message",
    "manager/notifications/channels/http_template.py": "the time in a signature that an SMS provider checks",
    "manager/notifier/registry.py": "the age of the file that records when a notifier last connected",
    "api/server/caller_permission_lookup.py": "the expiry of a web manager that has not connected for months",
    "api/server/authorization.py": "the hour at which a web manager last connected",
    "api/server/task_directory.py": "the expiry of approval codes and task files, which outlive a reboot",
    "cli/time_arguments.py": "a time of day that the user entered",
    "manager/commands/manager_standby.py": "the age of the manager's replica",
    "cli/commands/support.py": "the name of a support bundle",
    "node/volumes/tree_copy.py": "whether a file has changed during the copy, according to its ctime",
    "node/support_bundle.py": "the timestamps in a support bundle",
    "manager/certificate.py": "the validity period of a new certificate",
    "manager/auth/login_links.py": "the expiry of a login link",
    "manager/notifier/process.py": "the hours of notification rules, and the age of events",
    "manager/server.py": "user sessions, and the dates of history queries",
    "manager/auth/sso/__init__.py": "the expiry of a single sign-on",
    "manager/notifications/dispatcher.py": "the times of notifications and the ends of silences",
    "monitors/host_inventory.py": "display of a machine's clock",
    "store/leader/cluster_view.py": "moves and ends of pauses that users scheduled for a time of day",
    "store/leader/guard_reachability.py": "display of when a network went down",
    "store/migration_backup.py": "whether the states that an operator supplies are recent",
    "store/etcd/raft_log_retirement.py": "the name of a retired log",
    "store/etcd/maintenance_warnings.py": "the remaining validity of a certificate",
    "config/state/quarantine.py": "the time and the name of an entry, for display",
    "node/creation/etcd_settings.py": "whether a certificate has expired",
}


def _reads_wall_clock(path: Path) -> bool:
    text = path.read_text("utf-8")
    return any(f".{name}" in text for _, name in WALL_CLOCK_CALLS) and any(
        isinstance(node, ast.Attribute)
        and ((isinstance(node.value, ast.Name) and (node.value.id, node.attr) in WALL_CLOCK_CALLS)
             or (isinstance(node.value, ast.Attribute) and (node.value.attr, node.attr) in WALL_CLOCK_CALLS))
        for node in ast.walk(ast.parse(text))
    )  # fmt: skip


def test_only_allowed_modules_read_wall_clock() -> None:
    readers = {str(p.relative_to(PACKAGE)) for p in PACKAGE.rglob("*.py") if _reads_wall_clock(p)}
    assert readers == ALLOWED_READERS.keys()


def test_decision_logic_does_not_import_timestamp_helper() -> None:
    importers = {
        str(p.relative_to(PACKAGE))
        for p in PACKAGE.rglob("*.py")
        if "hasys.api.schema.protobuf_time_conversion" in p.read_text("utf-8")
        for node in ast.walk(ast.parse(p.read_text("utf-8")))
        if isinstance(node, ast.ImportFrom)
        and node.module == "hasys.api.schema.protobuf_time_conversion"
        and any(name.name == "now" for name in node.names)
    }
    decision_modules = {
        name for name in importers if name.startswith(("placement/", "lease/", "model/", "guard/", "store/raft/"))
    }
    assert importers
    assert decision_modules == set()
