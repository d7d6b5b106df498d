"""Check that the product waits with ``hasys.util.waiting`` and replaces files with ``hasys.util.files``."""

import ast
import re
from collections.abc import Callable

import pytest

from tests import ROOT

PACKAGE = ROOT / "hasys"
_LASTING_STATE = "it has no timeout, and ends when a state has lasted"
OWN_DEADLINES = {
    "api/client/rpc_caller.py:call": "the retries of many clients need a random delay",
    "api/server/write_call_batching.py:_wait_for_batch": "it delays writes and awaits no condition",
    "guard/arbiter_worker.py:release_share": "the guard imports as little as possible",
    "guard/guard_restart_watchdog.py:_fence_all_groups": "the fence chooses each delay",
    "guard/guard_restart_watchdog.py:run": "the leases determine each delay",
    "guard/unmount.py:_find_or_kill_device_holders": "the guard imports as little as possible",
    "linux/disks/forced_unmount.py:release": "its layer is below hasys.util",
    "manager/protection/emergency.py:run": _LASTING_STATE,
    "portable/windows/files.py:replace": "its layer is below hasys.util",
    "portable/windows/services.py:_stop": "its layer is below hasys.util",
    "reconciler/network/connection_holds.py:drain": "its deadline must interrupt a scan",
    "resources/config_file/driver.py:_handle_next_edit": "it watches a file without a timeout",
    "resources/disk_threads.py:run": "it needs a scope that shields it from cancellation",
    "resources/pooler/forwarding.py:_wait_for_promotion": "its interval changes during the wait",
    "resources/postgresql/handover/primary.py:run": _LASTING_STATE,
    "resources/postgresql/primary_connection_probe.py:wait_until_unreachable": _LASTING_STATE,
    "workflows/sites/switchover.py:_stop_groups_and_move_leadership": "its deadlines follow the limit of the stops",
}
OWN_RENAMES = {
    "directories/storage/resync_backups.py:clear": "it renames a directory",
    "directories/storage/spool_file.py:_sync": "a journal",
    "directories/storage/write_intent_log.py:_replace_with_compacted": "a journal",
    "features/backups/steps/kit/contents.py:_keep": "it moves an archive that another program has written",
    "node/new_services/mariadb.py:init_database": "it renames a directory",
    "node/recovery/backup_keys.py:install_missing_directories": "it renames a directory",
    "node/recovery/quarantine_access.py:_write_archive": "a killed export must not leave a large hidden file",
    "node/shared_witness/restore_detection.py:discard_restored_journal": "it moves a journal aside",
    "node/volumes/repair.py:back_up_replica": "several calls write one image",
    "portable/files.py:": "the primitives of the helper",
    "portable/windows/service_host.py:_write": "it rotates a log",
    "resources/postgresql/restore/wal_truncation.py:truncate_wal": "it moves a segment to another timeline",
    "features/backups/restore/export.py:finish": "it renames directories",
    "features/backups/restore/files.py:_replace": "it must not resolve a path in a tree that other users can change",
    "util/files.py:staging_files": "the helper",
    "util/files.py:replace_symlink": "the helper",
}
_TIME = re.compile(r"\b(monotonic|current_time|time|_?clock|now)\(\)|deadline|elapsed")
_TIMEOUT_SCOPE = re.compile(r"\b(move_on_after|fail_after|timeout|timeout_at)\(|deadline=")
_WRITES = {"write", "write_text", "write_bytes", "create_and_sync_file", "symlink_to", "copyfileobj", "dump", "fsync"}


def _calls(tree: ast.AST) -> list[tuple[str, ast.Call]]:
    calls = (node for node in ast.walk(tree) if isinstance(node, ast.Call))
    return [(getattr(call.func, "attr", "") or getattr(call.func, "id", ""), call) for call in calls]


def _limits_only_pauses(block: ast.With | ast.AsyncWith) -> bool:
    """Return whether this is a timeout around a loop that has no check which the timeout could interrupt."""
    nodes = [node for statement in block.body for node in ast.walk(statement)]
    waits = [ast.unparse(node) for node in nodes if isinstance(node, ast.Await | ast.AsyncWith | ast.AsyncFor)]
    return (
        any(_TIMEOUT_SCOPE.search(ast.unparse(item)) for item in block.items)
        and any(isinstance(node, ast.While) for node in nodes)
        and all(wait.startswith(("await anyio.sleep(", "await asyncio.sleep(")) for wait in waits)
    )


def has_own_deadline(function: ast.AST) -> bool:
    """Return whether a loop sleeps, and ends depending on the time."""
    for loop in ast.walk(function):
        if isinstance(loop, ast.With | ast.AsyncWith) and _limits_only_pauses(loop):
            return True
        if isinstance(loop, ast.While) and any(name.lstrip("_") == "sleep" for name, _ in _calls(loop)):
            exits = [
                node.test
                for node in ast.walk(loop)
                if isinstance(node, ast.If) and isinstance(node.body[-1], ast.Raise | ast.Return | ast.Break)
            ]
            if any(_TIME.search(ast.unparse(test)) for test in (loop.test, *exits)):
                return True
    return False


def writes_and_renames(function: ast.AST) -> bool:
    calls = _calls(function)
    return any(name in _WRITES for name, _ in calls) and any(
        name == "rename"
        or ast.unparse(call.func) in ("os.replace", "portable_files.replace", "shutil.move")
        or (name == "replace" and len(call.args) == 1 and not call.keywords)
        for name, call in calls
    )


@pytest.mark.parametrize(
    ("rule", "hint", "exceptions"),
    [(has_own_deadline, r"sleep\(", OWN_DEADLINES), (writes_and_renames, r"\.(rename|replace|move)\(", OWN_RENAMES)],
    ids=["hasys.util.waiting", "hasys.util.files"],
)
def test_no_function_copies_helper(rule: Callable[[ast.AST], bool], hint: str, exceptions: dict[str, str]) -> None:
    found = set()
    for path in PACKAGE.rglob("*.py"):
        if re.search(hint, text := path.read_text("utf-8")):
            lines = text.split("\n")
            for top in ast.parse(text).body:
                for node in top.body if isinstance(top, ast.ClassDef) else [top]:
                    if re.search(hint, "".join(lines[node.lineno - 1 : node.end_lineno])) and rule(node):
                        found.add(f"{path.relative_to(PACKAGE)}:{getattr(node, 'name', '')}")
    assert found == set(exceptions), sorted(found ^ set(exceptions))


@pytest.mark.parametrize(
    ("rule", "source", "is_copy"),
    [
        (has_own_deadline, "while busy() and time.monotonic() < end: time.sleep(1)", True),
        (has_own_deadline, "while busy():\n if loop.time() > end: raise Late\n await asyncio.sleep(1)", True),
        (has_own_deadline, "while True:\n tick(time.monotonic())\n time.sleep(1)", False),
        (has_own_deadline, "with anyio.move_on_after(9):\n while busy(): await anyio.sleep(1)", True),
        (has_own_deadline, "with anyio.move_on_after(9):\n while await busy(): await anyio.sleep(1)", False),
        (writes_and_renames, "new.write_text(text); new.replace(path)", True),
        (writes_and_renames, "json.dump(value, file); os.replace(new, path)", True),
        (writes_and_renames, "path.write_text(text.replace('a', 'b'))", False),
    ],
)
def test_rules_recognize_copies(rule: Callable[[ast.AST], bool], source: str, is_copy: bool) -> None:
    assert rule(ast.parse(source)) == is_copy
