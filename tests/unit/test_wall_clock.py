"""Check that only the modules listed here read the wall clock.

The wall clock provides timestamps for users. It drives a decision only where a user has asked for a date or a time of
day.
"""

from __future__ import annotations

import ast
from pathlib import Path

from tests.proofs import proves

pytestmark = proves("row-24")

PACKAGE = Path(__file__).parents[2] / "hasys"
WALL_CLOCK_CALLS = {
    ("time", "time"),
    ("time", "time_ns"),
    ("datetime", "now"),
    ("datetime", "utcnow"),
    ("datetime", "today"),
}
ALLOWED_READERS = {
    "api/schema/convert.py": "the stamp of objects and events",
    "reconciler/reporter.py": "the stamp of an agent's events",
    "reconciler/replicas/directory/worker.py": "since when a copy does not get on, for people",
    "directories/storage/watermark.py": "compared with the ctimes of files, which the kernel takes from the same clock",
    "directories/worker/primary_role.py": "since when a copy is in step, for people",
    "guard/quorum_override.py": "when the operator swore, for the history",
    "guard/main.py": "the stamp of its log",
    "guard/crash_log.py": "the stamp of a note about its end, for the history",
    "lab/registry.py": "the age of a folder that a killed lab left",
    "cli/commands/cert.py": "how long a certificate is still valid",
    "resources/virtual_ip/addresses.py": "since when a foreign address is on its interface, for people",
    "node/certificate_renewal.py": "when a certificate is to be renewed",
    "validity.py": "whether a clock stands before its own certificate, and how long one is valid",
    "resources/postgresql/certificate.py": "from when to when a new certificate is valid",
    "node/pki.py": "from when to when a new certificate is valid",
    "cli/commands/check.py": "how long certificates are still valid",
    "cli/output/columns.py": "the age of an object, for people",
    "drill/clone.py": "whether a file changed just now, by the stamps of its file system",
    "reconciler/drill_scheduler.py": "drills at the times that a schedule names",
    "directories/storage/local_replica.py": "when a copy was compared last: after a jump of the clock that is done early or late",
    "monitors/host_metrics.py": "the clock of a machine, shown to people",
    "node/doctor/connectivity.py": "the first number of datagrams, greater than those of an earlier doctor",
    "node/join_server.py": "told to a newcomer, who compares; the stamp of its log",
    "cli/commands/join.py": "whether the clocks of two machines differ: certificates depend on them",
    "cli/output/printing.py": "whether a time is of today, for people",
    "cli/commands/renew.py": "members that are upgraded at once take turns by it; what counts is that all is well",
    "cli/connection_diagnosis.py": "whether a certificate has expired, for people",
    "api/server/access_index.py": "whether a web manager was silent for months, and is let in no more",
    "api/server/authorization.py": "to the hour, when a web manager was here last",
    "cli/time_arguments.py": "the time of day that somebody typed",
    "cli/commands/support.py": "the name and the stamps of a file for who helps",
    "manager/certificate.py": "from when to when a new certificate is valid",
    "manager/auth/login_links.py": "until when the link for a person is valid",
    "manager/notifier/process.py": "the hours of notification rules, and the age of events",
    "manager/server.py": "sessions of people, and the dates of what they look back at",
    "manager/auth/sso/__init__.py": "until when the word of a company's login counts",
    "manager/notifications/dispatcher.py": "when people are told, and until when they are not",
    "monitors/inventory.py": "the clock of a machine, shown to people",
    "store/leader/cluster_view.py": "moves and ends of pauses that people asked for a time of day",
    "store/leader/network_paths.py": "since when a network is down, for people",
    "store/write_hold.py": "whether the states that an operator brings were written just now",
    "store/etcd/retired_log.py": "the name of a log that is set aside",
    "store/etcd/maintenance.py": "how long a certificate is still valid",
    "quarantine.py": "the time and the name of an entry, for display",
    "node/etcd_settings.py": "whether a certificate has ended",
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
        if "hasys.api.schema.convert" in p.read_text("utf-8")
        for node in ast.walk(ast.parse(p.read_text("utf-8")))
        if isinstance(node, ast.ImportFrom)
        and node.module == "hasys.api.schema.convert"
        and any(name.name == "now" for name in node.names)
    }
    decision_modules = {
        name for name in importers if name.startswith(("placement/", "lease/", "model/", "guard/", "store/raft/"))
    }
    assert importers
    assert decision_modules == set()
