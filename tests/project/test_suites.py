"""Check that CI and ``make test-all`` together run every test, and that CI covers every feature."""

import fnmatch
import itertools
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT, sample, smoke
from tests.proofs import proofs
from tests.support.makefile import PytestRun, documented_targets, dry_run, pytest_runs

CI_TARGETS = re.findall(r"^make (\S+)", (ROOT / ".ci/run").read_text("utf-8"), re.M)
VM_ONLY_CLAIMS = {"row-32"}
"""The claims that can be tested only in a VM, so CI has no test for them. row-32 pauses an entire machine."""
NON_SUITE_TARGETS = {
    "help", "setup", "demo", "page", "proto", "korean", "lock", "packages", "pictures", "clean", "test", "test-all",
    "bench", "bench-store", "bench-databases", "suites", "e2e", "screenshots", "release-check", "ci",
}  # fmt: skip
SUBSET_TARGETS = {
    "unit", "kernel", "etcd", "many-groups", "matrix", "modules-drbd", "observers", "postgresql",
    "two-nodes", "upgrade", "adoption", "test-changed", "coverage",
}  # fmt: skip
"""The targets that only select a subset of the tests that other targets run."""


def ci_runs() -> list[PytestRun]:
    return [run for target in CI_TARGETS for run in pytest_runs(target)]


def possible_marks(directory: Path) -> set[str]:
    """Return every mark that a test in the directory may have, according to its source and to tests/smoke.py."""
    marks = {mark for file in directory.glob("*.py") for mark in re.findall(r"mark\.(\w+)", file.read_text("utf-8"))}
    for mark, ids in (("smoke", smoke.NODE_IDS), ("exclusive", smoke.EXCLUSIVE)):
        if any((ROOT / id.partition("::")[0]).parent == directory for id in ids):
            marks.add(mark)
    return marks


def test_every_test_is_run_for_any_combination_of_marks() -> None:
    runs = [*ci_runs(), *pytest_runs("test-all")]
    selecting_marks = {word for run in runs for word in re.findall(r"\w+", run.expression)}
    assert {"deep", "long", "smoke"} <= selecting_marks
    directories = {file.parent for pattern in ("test_*.py", "*_test.py") for file in (ROOT / "tests").rglob(pattern)}
    assert len(directories) > 20
    not_run = []
    for directory in sorted(directories):
        marks, name = sorted(possible_marks(directory) & selecting_marks), directory.relative_to(ROOT).as_posix()
        combinations = [subset for size in range(len(marks) + 1) for subset in itertools.combinations(marks, size)]
        file = f"{name}/test_any.py"
        not_run += [(name, subset) for subset in combinations if not any(run.selects(file, subset) for run in runs)]
    assert not_run == []


def test_ci_runs_no_test_twice() -> None:
    files = [file.relative_to(ROOT).as_posix() for file in (ROOT / "tests").rglob("test_*.py")]
    runs = ci_runs()
    assert {sum(run.selects(file, ()) for run in runs) for file in files} == {0, 1}


def test_make_test_needs_no_root_and_no_server() -> None:
    """A test that only root can run would pass in CI, and fail as an unexpected skip for an ordinary user."""
    assert "tools/debian.sh" not in dry_run("test")
    (run,) = pytest_runs("test")
    files = [file for path in run.paths for file in (ROOT / path).rglob("*.py") if file != Path(__file__)]
    skipping = re.compile(r"\b(skipif|importorskip|pytest\.skip)\(")
    assert [file for file in files if skipping.search(file.read_text("utf-8"))] == [], "move it to tests/integration"


def test_every_test_target_is_part_of_ci_or_make_test_all() -> None:
    documented = set(documented_targets())
    traced = subprocess.run(
        ["make", "--dry-run", "--always-make", "--trace", *CI_TARGETS, "test-all"],
        cwd=ROOT, env={"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8"}, capture_output=True, text=True, check=True,
    ).stdout  # fmt: skip
    run = set(re.findall(r"target '([a-z0-9-]+)'", traced)) | {"check"}  # The check target has only prerequisites.
    assert {"lint", "types", "layers", "proto-check"} <= run
    assert documented - run - NON_SUITE_TARGETS - SUBSET_TARGETS == set()


def test_make_e2e_runs_the_named_suite_or_lists_the_suites() -> None:
    def make(*arguments: str) -> subprocess.CompletedProcess[str]:
        environment = {"PATH": os.environ["PATH"]}
        return subprocess.run(["make", *arguments], cwd=ROOT, env=environment, capture_output=True, text=True)

    assert "tests/e2e/shares" in make("--dry-run", "e2e", "SUITE=shares").stdout
    assert "unknown suite 'clean'" in make("--dry-run", "e2e", "SUITE=clean").stderr
    listed = re.findall(r"^  (\S+) ", make("e2e").stdout + make("help").stdout, re.M)
    assert sorted([*listed, "help"]) == sorted(documented_targets())


def test_every_randomized_test_program_is_started_by_make_test_all() -> None:
    started = set(re.findall(r"-m (tests\.[\w.]+)", dry_run("test-all")))
    packages = {".".join(path.parent.relative_to(ROOT).parts) for path in (ROOT / "tests").rglob("__main__.py")}
    assert packages - started == {"tests.e2e.matrix"}, "tests.e2e.matrix only selects tests for pytest"


@pytest.mark.timeout(600)
def test_ci_covers_every_proven_claim() -> None:
    """Collect the tests that CI selects.

    They cannot be skipped, so a passing run demonstrates each claim.
    """
    tests_by_claim = {id: [proof.node_id() for proof in claim_proofs] for id, claim_proofs in proofs().items()}
    files = {name.partition("::")[0] for name in itertools.chain(smoke.NODE_IDS, *tests_by_claim.values())}
    collected = {id for run in ci_runs() for id in run.collect(files)}
    selected = collected | {id.partition("[")[0] for id in collected} | {id.partition("::")[0] for id in collected}

    assert smoke.NODE_IDS - collected == set(), "tests/smoke.py names tests that CI does not run"
    assert {id for id, names in tests_by_claim.items() if selected.isdisjoint(names)} == VM_ONLY_CLAIMS
    assert all(name.startswith("tests/e2e/vm/") for id in VM_ONLY_CLAIMS for name in tests_by_claim[id])


SKIPPING_FILES = {
    "test_call.py": "import pytest\ndef test_it(): pytest.skip('no tool')",
    "test_mark.py": "import pytest\n@pytest.mark.skipif(True, reason='no tool')\ndef test_it(): pass",
    "test_module.py": "import pytest\npytest.skip('no tool', allow_module_level=True)",
    "tests/e2e/browser/test_manual.py": "import pytest\ndef test_it(): pytest.skip('allowed')",
}


@pytest.mark.parametrize(
    ("strict", "status", "summary"), [("1", 1, "1 failed, 1 skipped, 2 errors"), ("", 0, "4 skipped")]
)
def test_unexpected_skip_fails_strict_run(tmp_path: Path, strict: str, status: int, summary: str) -> None:
    for name, text in SKIPPING_FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    result = subprocess.run(
        [sys.executable, "-P", "-m", "pytest", "-q", "-p", "tests.skips", "--continue-on-collection-errors"],
        cwd=tmp_path, capture_output=True, text=True, check=False,
        env={"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "HASYS_STRICT_SKIPS": strict},
    )  # fmt: skip
    assert (result.returncode, summary in result.stdout) == (status, True), result.stdout + result.stderr


@pytest.mark.parametrize("target", ["test", "ci", "test-all", "release-check"])
def test_main_targets_enable_strict_skips(target: str, tmp_path: Path) -> None:
    """Replace the recursive make with a stub that prints the setting.

    A dry run executes only the lines that call make.
    """
    stub = tmp_path / "make"
    stub.write_text('#!/bin/sh\necho "strict=$HASYS_STRICT_SKIPS"\n')
    stub.chmod(0o755)
    command = ["make", "--dry-run", target, f"MAKE={stub}"]
    output = subprocess.check_output(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True)
    assert set(re.findall(r"^strict=.*", output, re.M)) == {"strict=1"}


def test_release_check_samples_every_suite_of_a_feature() -> None:
    platforms = {"arbiter", "arm64", "host_networks", "old_systems", "oldkernel"}  # They only rotate.
    directories = {path.parent.name for path in ROOT.glob("tests/e2e/*/__init__.py")}

    def omitted_by(target: str) -> set[str]:
        return directories - set(re.findall(r"tests/e2e/(\w+)\s", dry_run(target)))

    assert omitted_by("release-check") == platforms
    assert omitted_by("ci") == platforms | set(sample.CHOSEN)


def test_every_pattern_of_the_sample_names_a_test() -> None:
    files = {str(path.relative_to(ROOT)) for pattern in sample.PATTERNS for path in ROOT.glob(pattern.split("::")[0])}
    ids = PytestRun(("tests",), "", ()).collect(files)
    assert [pattern for pattern in sample.PATTERNS if not fnmatch.filter(ids, pattern)] == []


def test_browser_tests_and_exclusive_tests_run_one_at_a_time() -> None:
    for target, is_parallel in (("browser", False), ("overload", False), ("lab", True)):
        assert [run.is_parallel for run in pytest_runs(target)] == [is_parallel], target


def test_arguments_of_the_browser_suite_reach_only_pytest() -> None:
    commands = [line for line in dry_run("browser", "ARGS=--lf").splitlines() if "--lf" in line]
    assert [Path(command.split()[0]).name for command in commands] == ["pytest"]


def test_every_cluster_directory_of_the_lab_uses_the_lab_fixtures() -> None:
    """Without them, nothing would check that a disk or program never has two holders."""
    (lab,) = pytest_runs("lab")
    conftests = [ROOT / path / "conftest.py" for path in lab.paths if path.startswith("tests/e2e/")]
    assert len(conftests) > 10
    assert [path for path in conftests if not path.exists() or "lab.fixtures import" not in path.read_text()] == []
