"""Check that modules which other programs start by name keep their names and arguments.

After a package upgrade, the old processes are still running and start these modules from the new files. The package
scripts of the old version do the same.
"""

import importlib
import importlib.util
import runpy
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from hasys.model.previous_release import STARTED_MODULES


def run_python_module(*argv: str, pass_fds: Sequence[int] = ()) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-P", "-m", *argv]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, pass_fds=pass_fds)


def module_output(*argv: str) -> str:
    result = run_python_module(*argv)
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.parametrize(
    ("command", "accepted"),
    [
        ("hasys.directories", "--run-dir --group --spare"),
        ("hasys.directories.clone", "request"),
        ("hasys.resources.application.quiesce_process", "request"),
        ("hasys.features.drills.sandbox", "clone play inside remove"),
        ("hasys.drill", "clone play inside remove --cgroup --folder --node --groups --last --systemd"),
        ("hasys.guard.unmount", "device point --number --seq --opened --kill"),
        ("hasys.node.diagnostics_helper", "inventory monitor log"),
        ("hasys.node.diagnostics_helper log", "--follow"),
        ("hasys.reconciler.replicas.stand_in", "config groups"),
        ("hasys renew", ""),
        ("hasys.node.witness_job_step", "config operation"),
        ("hasys node job", "STEP ID COMMAND"),
        ("hasys.cli.boot_hook", "config"),
        ("hasys.node.compose", "directory"),
        ("hasys.cli.package_hook", "config begin end configured pids --frontend --package"),
        ("hasys.reconciler.upgrades.job", "config request"),
        ("hasys.features.protect.steps.preparation.release_job", "config request"),
    ],
)
def test_module_starts_and_accepts_its_arguments(command: str, accepted: str) -> None:
    usage = module_output(*command.split(), "--help")
    assert usage.lower().startswith("usage:")
    assert [argument for argument in accepted.split() if argument not in usage] == []


def test_certificate_module_prints_key_and_certificate() -> None:
    output = module_output("hasys.resources.postgresql.certificate")
    assert "BEGIN PRIVATE KEY" in output
    assert "BEGIN CERTIFICATE" in output


def test_rescan_module_prints_size_and_reports_no_change(tmp_path: Path) -> None:
    result = run_python_module("hasys.linux.disks.rescan", str(tmp_path / "missing-device"))
    assert (result.returncode, result.stdout, result.stderr) == (1, "0\n", "")


def test_join_server_module_starts_and_logs_missing_cluster_directory(tmp_path: Path) -> None:
    cluster_dir = tmp_path / "missing-cluster"
    with (tmp_path / "lock").open("w") as lock:
        result = run_python_module(
            "hasys.node.join_server", str(cluster_dir), str(lock.fileno()), pass_fds=[lock.fileno()]
        )
    assert result.returncode == 0, result.stderr
    assert str(cluster_dir) in result.stderr


@pytest.mark.parametrize(
    ("module", "function"),
    [
        ("hasys.cli.main", "main"),
        ("hasys.cli.witness", "main"),
        ("hasys.cli.renew", "renew"),
        ("hasys.cli.commands.renew", "renew"),
    ],
)
def test_entry_point_can_be_imported(module: str, function: str) -> None:
    assert callable(getattr(importlib.import_module(module), function))


SUCCESSORS = {
    "hasys.backup": "hasys.features.backups.restic",
    "hasys.drill": "hasys.features.drills.sandbox",
    "hasys.drill.mariadb": "hasys.features.backups.mariadb",
    "hasys.node.backup_setup.fetch": "hasys.features.backups.steps.setup.fetch",
    "hasys.node.kit.capture": "hasys.features.backups.steps.kit.capture",
    "hasys.restore": "hasys.features.backups.restore",
}


def test_modules_that_only_the_previous_release_starts_are_listed_for_deletion() -> None:
    assert set(STARTED_MODULES) == SUCCESSORS.keys() - {"hasys.restore"}


@pytest.mark.parametrize(("former", "current"), SUCCESSORS.items())
def test_module_that_the_previous_release_starts_runs_its_successor(
    former: str, current: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_module, started = runpy.run_module, list[str]()
    monkeypatch.setattr(runpy, "run_module", lambda name, **_: started.append(name))
    run_module(former, run_name="__main__")
    assert started == [current]
    assert importlib.util.find_spec(current) is not None
