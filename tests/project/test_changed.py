"""Test which tests ``make test-changed`` selects."""

import subprocess

import pytest

from tests.changed import Selector, changed_files

FILES = {
    "hasys/guard/fence.py": "from hasys.util import clock",
    "hasys/util/clock.py": "",
    "hasys/util/unused.py": "",
    "tests/support/world.py": "from hasys.guard.fence import Fence",
    "tests/unit/test_fence.py": "from hasys.guard import fence",
    "tests/unit/test_examples.py": "DIRECTORY = 'examples'",
    "tests/sim/test_grants.py": "from tests.support.world import World",
    "tests/integration/guard/kernel/conftest.py": "import tests.support.world",
    "tests/integration/guard/kernel/test_process.py": "",
    "tests/e2e/backups/test_restore.py": "PAGE = 'guides/restore.md'",
    "tests/project/test_docs.py": "PAGES = '**/*.md'",
    "tests/project/test_messages.py": "import tools.messages",
    "tools/messages.py": "SOURCES = '*.py'",
}


@pytest.fixture
def root(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


@pytest.mark.parametrize(
    ("changed", "recorded", "expected"),
    [
        ("tests/unit/test_fence.py", {}, "fence"),
        ("tests/support/world.py", {}, "grants process"),
        ("hasys/guard/fence.py", {}, "fence grants process"),
        (
            "hasys/guard/fence.py",
            {"hasys/guard/fence.py": ["tests/unit/test_examples.py", "gone"]},
            "examples fence grants process",
        ),
        ("hasys/util/clock.py", {}, "fence grants"),
        ("hasys/guard/filter.c", {}, "process"),
        ("hasys/util/unused.py", {}, ""),
        ("examples/web.yaml", {}, "examples"),
        ("docs/guides/restore.md", {}, "restore"),
    ],
)
def test_selection(root, changed, recorded, expected):
    selected = Selector(recorded, root).select(changed)
    assert sorted(test.rpartition("test_")[2].removesuffix(".py") for test in selected) == expected.split()


def test_checks_that_read_every_file_of_a_kind_are_added(root):
    checks = [Selector({}, root).select_checks(name) for name in ("hasys/locale/ko.po", "README.md", "Makefile")]
    assert checks == [{"tests/project/test_messages.py"}, {"tests/project/test_docs.py"}, set()]


def test_changes_include_commits_edits_removals_and_new_files(root):
    script = """
        commit() { git add . && git -c user.name=Test -c user.email=test@example.org commit -qm change; }
        git init -qb main && commit && git switch -qc work && echo >>hasys/util/clock.py && commit
        echo >>hasys/guard/fence.py && rm hasys/util/unused.py && echo >'새 파일'
    """
    subprocess.run(["sh", "-ec", script], cwd=root, check=True)
    uncommitted = {"hasys/guard/fence.py", "hasys/util/unused.py", "새 파일"}
    assert changed_files("HEAD", root) == uncommitted
    assert changed_files("main", root) == uncommitted | {"hasys/util/clock.py"}
