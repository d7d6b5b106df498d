"""Test that CI and the release check resume, and never take a partial or an outdated run for a complete one."""

import os
import re
import subprocess
import sys

import pytest

from tests import ROOT
from tests.planted_bugs import BUGS
from tools.checks.results import PROSE_VARIABLE, STEP_VARIABLE, Result, StepLog
from tools.checks.steps import CI, unfinished_release_steps

BUILD = "packages --check deb rpm"
ENVIRONMENT = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}


def commit(root, text):
    (root / "source").write_text(text)
    script = "git init -q && git add . && git -c user.name=Test -c user.email=test@example.org commit -qm change"
    subprocess.run(["sh", "-c", script], cwd=root, env=ENVIRONMENT, check=True)


@pytest.fixture
def project(tmp_path, monkeypatch):
    """Return a repository in which each target runs the script of its name in out/, if there is one."""
    monkeypatch.delenv("HASYS_RESULTS", raising=False)
    (tmp_path / "out").mkdir()
    (tmp_path / ".gitignore").write_text("out\n")
    (tmp_path / "Makefile").write_text(".DEFAULT:\n\t@echo ran $@ $(ARGS); [ ! -e out/$@ ] || sh out/$@\n")
    commit(tmp_path, "first")
    return tmp_path


def check(root, *args, **variables):
    """Return the exit status and the targets that ran."""
    command = [sys.executable, "-m", "tools.checks", *args]
    result = subprocess.run(command, cwd=root, env=ENVIRONMENT | variables, capture_output=True, text=True)
    return result.returncode, re.findall(r"^ran (.*)", result.stdout, re.M)


def test_release_check_continues_after_a_failure_and_then_repeats_only_that_step(project):
    (project / "out/deep").write_text("exit 1")
    assert (check(project, "release")[0], unfinished_release_steps(project)) == (1, ["deep"])
    (project / "out/deep").unlink()
    assert (check(project, "release"), unfinished_release_steps(project)) == ((0, ["deep"]), [])


def test_new_commit_voids_the_results_and_begins_with_the_last_failure(project):
    (project / "out/deep").write_text("exit 1")
    assert check(project, "release", "test", "deep") == (1, ["test", "deep"])
    commit(project, "second")
    assert check(project, "release", "test", "deep", "packages") == (1, [BUILD, "deep", "test"])


def test_steps_run_concurrently_unless_they_share_packages_or_fill_the_machine(project):
    os.mkfifo(project / "out/pipe")
    (project / "out/long").write_text("timeout 60 cat out/pipe && exit 1")
    (project / "out/manual").write_text("timeout 60 sh -c ': >out/pipe' && touch out/built")
    for step in ("wine", "deep"):
        (project / "out" / step).write_text("test -e out/built")
    steps = ("long", "deep", "manual", "wine")
    status, ran = check(project, "release", *steps)
    assert (status, sorted(ran), ran[-1]) == (1, sorted(steps), "deep")
    assert set(unfinished_release_steps(project)) & set(steps) == {"long"}


def test_rotation_begins_with_the_oldest_result(project):
    assert check(project, "rotation", "long", "deep") == (0, ["long", "deep"])
    commit(project, "second")
    assert check(project, "rotation", "deep", "long", "wine") == (0, ["wine", "long", "deep"])


def test_time_limit_fails_only_the_release_check(project):
    assert [check(project, kind, "--minutes", "0") for kind in ("rotation", "release")] == [(0, []), (1, [])]


def test_neither_a_dry_run_nor_a_run_on_edited_files_counts(project):
    assert check(project, "release", "test", MAKEFLAGS="n") == (0, [])
    (project / "out/test").write_text("echo edit >source")
    assert check(project, "release") == (1, [BUILD, "test"])
    assert check(project, "release") == (1, [])
    (project / "source").write_text("first")
    assert "test" in unfinished_release_steps(project)


def test_callers_settings_cannot_narrow_a_step(project):
    assert check(project, "release", "long", ARGS="-kx", MAKEFLAGS=" -- ARGS=-kx") == (0, ["long"])


def test_torn_line_loses_no_other_result(tmp_path):
    log = StepLog(tmp_path / "log")
    log.path.write_text('{"passed": tr')
    log.append(Result(passed=True, seconds=1))
    assert log.has_passed()


@pytest.mark.parametrize("options", [(), ("-p", "xdist", "-n", "1")], ids=["alone", "xdist"])
def test_only_the_files_whose_selected_tests_all_passed_are_omitted(tmp_path, options):
    def run(*args, failing=""):
        command = [sys.executable, "-m", "pytest", "-rp", "-p", "tests.results", *options, *args]
        variables = {STEP_VARIABLE: str(tmp_path / "log"), "FAILING": failing}
        result = subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT | variables, capture_output=True, text=True)
        return result.returncode, re.findall(r"^PASSED .*::test_(\w+)", result.stdout, re.M)

    for file in "ab":
        tests = (f"def test_{file}{n}(): assert os.environ['FAILING'] != '{file}{n}'\n" for n in (1, 2))
        (tmp_path / f"test_{file}.py").write_text("import os\n" + "".join(tests))
    assert run("-k", "a1") == (0, ["a1"])
    assert run(failing="b1") == (1, ["a1", "a2", "b2"])
    assert "assert 'b1' != 'b1'" in (tmp_path / "log.failures").read_text()
    assert run() == (0, ["b1", "b2"])
    assert run() == (0, [])
    assert run("-k", "nothing") == (pytest.ExitCode.NO_TESTS_COLLECTED, [])


def test_every_planted_bug_fits_the_source():
    for name, bug in BUGS.items():
        assert (ROOT / "hasys" / bug.file).read_text("utf-8").count(bug.correct) == 1, name
        assert all((ROOT / "tests" / test.partition("::")[0]).exists() for test in bug.tests.split()), name


def test_ci_continues_after_a_failure_and_then_repeats_only_that_step(project):
    (project / "out/integration").write_text("exit 1")
    assert check(project, "ci") == (1, list(CI))
    (project / "out/integration").unlink()
    assert check(project, "ci") == (0, ["integration"])


def test_changed_page_voids_only_the_steps_that_may_read_it(project):
    assert sorted(step.split()[0] for step in check(project, "release", "sim", "lab")[1]) == ["lab", "sim"]
    (project / "README.md").write_text("corrected")
    commit(project, "first")
    assert check(project, "release", "sim", "lab")[1] == ["lab"]


def test_changed_page_repeats_only_the_lab_files_that_may_read_it(tmp_path):
    files = {
        "tests/e2e/guide.py": "PAGE = 'guides/install.md'",
        "tests/e2e/test_guide.py": "def test_guide():\n    if False: import tests.e2e.guide",
        "tests/e2e/test_failover.py": "'''See docs/failover.md.'''\ndef test_failover(): pass",
        "tests/unit/test_search.py": "def test_search(): pass",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    def run(prose):
        variables = {STEP_VARIABLE: str(tmp_path / "log"), PROSE_VARIABLE: prose}
        command = [sys.executable, "-P", "-m", "pytest", "-rp", "-p", "tests.results"]
        output = subprocess.check_output(command, cwd=tmp_path, env=ENVIRONMENT | variables, text=True)
        return re.findall(r"^PASSED .*::test_(\w+)", output, re.M)

    assert [run("first"), run("first"), run("second")] == [["failover", "guide", "search"], [], ["guide", "search"]]
