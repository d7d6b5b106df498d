"""Check that the tests of CI detect one-line bugs: ``python -m tests.planted_bugs [NAME...]``, as root.

Each bug is planted in a copy of the sources. It counts as detected if a test fails with it and passes without it.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from tests import ROOT
from tools.checks.results import STEP_VARIABLE


@dataclass(frozen=True, slots=True)
class Bug:
    """A replacement in a file below hasys/, and the tests below tests/ that must detect it."""

    file: str
    correct: str
    wrong: str
    tests: str


BUGS = {
    "no-drift-margin": Bug(
        "model/timing.py", "return ttl * (1 + RHO) / (1 - RHO)", "return ttl", "unit/model unit/lease"
    ),
    "gateway-lease-from-receipt": Bug(
        "lease/gateway_lease.py",
        ", sent_at + self.answered.ttl",
        ", now + self.answered.ttl",
        "unit/lease/test_gateway_lease.py",
    ),
    "takeover-before-stop": Bug(
        "guard/two_node_takeover.py",
        "else max(holder.isolation_timeout, self.standbys[group].outlives)",
        "else holder.isolation_timeout",
        "unit/guard/test_two_node_takeover.py",
    ),
    "token-gone-before-disk": Bug(
        "guard/ownership_tokens.py",
        "self._persist_tokens(lambda: self._finish_removal(effect))",
        "self._persist_tokens(lambda: None); self._finish_removal(effect)",
        "unit/guard/test_ownership_tokens.py",
    ),
    "small-read-quorum": Bug(
        "model/database_replica_record.py",
        "len(self.names) - self.acknowledgements + 1",
        "len(self.names) - self.acknowledgements",
        "unit/placement/test_database_eligibility.py unit/resources/postgresql/test_standby_selection.py",
    ),
    "epoch-ignored": Bug(
        "api/server/assignment_check.py",
        "(assignment.node, assignment.epoch) == (node, epoch)",
        "assignment.node == node",
        "integration/api/test_directory_replicas.py",
    ),
    "fastest-replica-acknowledges": Bug(
        "directories/protocol/pending_writes.py",
        "done = min([peer.done",
        "done = max([peer.done",
        "sim/test_directories_regressions.py",
    ),
    "override-keeps-timeline": Bug(
        "model/in_sync_set.py",
        "may_lack_changes = begin.on_oath or (",
        "may_lack_changes = (",
        "unit/model/test_in_sync_set.py",
    ),
    "intent-log-unsynced": Bug(
        "directories/storage/write_intent_log.py",
        "os.fdatasync(self._fd)\n        self._end +=",
        "self._end +=",
        "integration/directories/kernel/test_durability.py",
    ),
    "fast-path-unsynced": Bug(
        "directories/native/async_fsync.c",
        "(job->data_only ? fdatasync(job->fd) : fsync(job->fd)) < 0 ? errno : 0",
        "0",
        "integration/directories/kernel/test_disks.py::test_synced_data_survives_a_power_loss_of_both_nodes",
    ),
    "replaced-file-unsynced": Bug(
        "util/files.py", "os.fsync(descriptor)", "pass", "integration/directories/kernel/test_durability.py"
    ),
    "promotion-without-permit": Bug(
        "resources/postgresql/promotion.py",
        "await self._wait_for_permit()\n        await context.server.session.query(",
        "await context.server.session.query(",
        "integration/postgresql/kernel/test_permit.py",
    ),
    "one-power-supply": Bug(
        "resources/fence_sequence.py",
        "for device in devices:\n        if (await",
        "for device in devices[:1]:\n        if (await",
        "integration/resources/test_fence_levels.py",
    ),
    "no-epoch-jump": Bug(
        "store/backup_restore.py",
        "assignment.epoch + jump",
        "assignment.epoch + 1",
        "integration/store/test_generations.py integration/store/test_restore.py",
    ),
    "unprotect-outdated-node": Bug(
        "workflows/protection/unprotect.py",
        "if len(primaries) > 1 or is_outdated:",
        "if len(primaries) > 1:",
        "unit/workflows/test_protection.py",
    ),
    "in-sync-set-overwrites": Bug(
        "api/server/in_sync_set_updates.py",
        "put_status=new, expect_version=stored.group.metadata.resource_version",
        "put_status=new",
        "integration/api/test_directory_replicas.py",
    ),
}


def _python(copy: Path, *args: str) -> subprocess.CompletedProcess[str]:
    # Bytecode is validated by size and whole seconds, so that of a bug could outlive the bug.
    environment = {**os.environ, "PYTHONPATH": str(copy), "PYTHONDONTWRITEBYTECODE": "1", STEP_VARIABLE: ""}
    return subprocess.run(
        [sys.executable, *args], cwd=copy, env=environment, capture_output=True, text=True, timeout=900, check=False
    )


def _test(copy: Path, file: Path, source: str, tests: list[str]) -> subprocess.CompletedProcess[str]:
    file.write_text(source, "utf-8")
    if file.suffix == ".c":
        _python(copy, "setup.py", "-q", "build_ext", "--inplace", "--force").check_returncode()
    return _python(copy, "-m", "pytest", "-qx", "--tb=line", "-m", "smoke or not (deep or long)", *tests)


def _is_detected(name: str, copy: Path) -> bool:
    bug, file = BUGS[name], copy / "hasys" / BUGS[name].file
    source, tests = file.read_text("utf-8"), [f"tests/{test}" for test in bug.tests.split()]
    planted = _test(copy, file, source.replace(bug.correct, bug.wrong), tests)
    failed = re.findall(r"^FAILED ([^\s\[]+)", planted.stdout, re.M)
    control = _test(copy, file, source, failed or tests)
    if control.returncode:
        print(f"UNDECIDED {name}: the tests fail without the bug\n{control.stdout}{control.stderr}", flush=True)
    else:
        print(f"detected  {name}: {failed[0]}" if failed else f"SURVIVED  {name}\n{planted.stdout}", flush=True)
    return bool(failed) and not control.returncode


def main() -> int:
    parser = argparse.ArgumentParser(description="Check that the tests detect one-line bugs.")
    parser.add_argument("names", nargs="*", help=f"default: {', '.join(BUGS)}")
    names = parser.parse_args().names or list(BUGS)
    if unknown := set(names) - set(BUGS):
        parser.error(f"unknown bug {min(unknown)}")
    with tempfile.TemporaryDirectory(prefix="hasys-planted-") as directory:
        os.chmod(directory, 0o755)
        sources = [path for path in ROOT.glob("[!.]*") if path.name not in ("web", "sdk", "out", "build", "dist")]
        subprocess.run(["cp", "-a", *sources, directory], check=True)
        detected = sum(_is_detected(name, Path(directory)) for name in names)
    print(f"{detected} of {len(names)} planted bugs were detected")
    return 0 if detected == len(names) else 1


if __name__ == "__main__":
    sys.exit(main())
