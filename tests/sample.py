"""The tests that the release check adds to CI. ``HASYS_SAMPLE=1`` deselects all others.

Where CI runs no test of a file, the sample has the file's first test. The suites of :data:`CHOSEN` are too
slow for that, so their tests are listed explicitly.
"""

import os
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

import pytest

CHOSEN = {
    "ansible": ("test_collection.py::*",),
    "applications": ("test_catalog.py::*wordpress*",),
    "databases": (
        "test_mariadb.py::*",
        "test_replicated_directory.py::test_d2_mariadb_*WriteThrough*",
        "test_pooler.py::test_power_loss_of_primary_*",
        "test_manager_accounts.py::*",
    ),
    "install": ("test_quick_start.py::*bookworm*",),
    "manual": ("test_tutorial.py::test_first_cluster*", "test_readme.py::*"),
    "modules": ("test_three_commands.py::*mariadb*", "test_kvm.py::*", "test_ocf_modules.py::*"),
    "monitoring": ("test_alerts.py::*",),
    "packages": ("test_package_managers.py::*",),
    "promotable": (
        "test_relay_log.py::test_blocked_failover_returns_*",
        "test_relay_log.py::test_failover_waits_*",
        "test_relay_log.py::test_standby_is_not_promoted_*",
        "test_relay_log.py::test_standby_that_has_lost_*",
        "test_relay_log.py::test_primary_without_a_standby_*",
        "test_unreplicated_writes.py::*",
    ),
    "sdk": ("test_examples.py::*",),
    "shares": ("test_nfs.py::*", "test_smb.py::*", "test_netbios.py::test_name_follows_*"),
    "vm": (
        "test_volume_mariadb.py::*",
        "test_volume_recovery.py::*",
        "test_watchdog.py::test_crash_looping_guard_*",
        "test_load_balancer_cluster.py::*",
        "test_selinux.py::test_confined_mariadb_*",
    ),
    "windows": ("test_wine.py::*",),
}
"""Patterns of node ids, by their directory in tests/e2e."""
ADDED = (
    "e2e/adoption/test_keepalived_difference.py::test_same_things_run_*",
    "e2e/adoption/test_keepalived_difference.py::test_replica_that_restarts_empty_*",
    "e2e/two_nodes/test_survivor.py::test_second_survivor_*",
    "e2e/two_nodes/test_survivor.py::test_writes_after_a_forced_failover_*",
    "integration/postgresql/kernel/test_base_backup.py::test_a_base_backup_*",
    "integration/postgresql/kernel/test_restore.py::test_a_time_excludes_*",
    "integration/postgresql/kernel/test_restore.py::test_a_rehearsal_*",
)
"""Further patterns below tests/, for tests that guard against a loss of data and are not the first of their file."""
PATTERNS = (
    *(f"tests/e2e/{directory}/{pattern}" for directory, patterns in CHOSEN.items() for pattern in patterns),
    *(f"tests/{pattern}" for pattern in ADDED),
)


def _is_in_ci(item: pytest.Item) -> bool:
    marks = {mark.name for mark in item.iter_markers()}
    return bool(marks & {"smoke", "exclusive"}) or not marks & {"deep", "long"}


def _sample(items: Sequence[pytest.Item]) -> Iterator[pytest.Item]:
    covered = {item.path for item in items if _is_in_ci(item)}
    listed = tuple(f"tests/e2e/{directory}/" for directory in CHOSEN)
    for item in items:
        is_first = item.path not in covered and not item.nodeid.startswith(listed)
        if is_first or any(fnmatchcase(item.nodeid, pattern) for pattern in PATTERNS):
            covered.add(item.path)
            yield item


@pytest.hookimpl(tryfirst=True)  # It must see the tests that -m deselects.
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if os.environ.get("HASYS_SAMPLE") == "1" and "PYTEST_CURRENT_TEST" not in os.environ:
        items[:] = list(_sample(items))
