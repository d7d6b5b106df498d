"""The steps of ``make ci`` and of the release check, and the rotating suites. Each is the argument list of a ``make``.

``HASYS_SAMPLE=1`` limits a suite to the tests that tests/sample.py selects. ``{seed}`` is derived from the code,
so each release tries new histories, and a failure can be repeated.
"""

from pathlib import Path

from tools.checks.results import Sources, StepLog, committed_sources, results_dir
from tools.checks.suites import SUITES

CI = {step: step for step in ("web-and-docs", "integration", "lab", "browser", "overload")}
"""What CI runs after ``make test``."""

BUILD = "packages"
"""The step that always comes first. It replaces the web manager's page, so it must not run beside a test."""
RELEASE = {
    BUILD: "packages ARGS='--check deb rpm'",
    "test": "test",
    **CI,
    "planted-bugs": "planted-bugs",
    "upgrade": "upgrade",
    **{
        suite: f"{suite} HASYS_SAMPLE=1"
        for suite in (
            "deep", "long", "databases", "promotable", "modules", "shares", "monitoring", "sdk", "ansible",
            "package-test", "install-test", "manual", "applications", "vm-test", "wine",
        )
    },
    "postgresql-versions": "postgresql-versions POSTGRESQL_VERSIONS='13 18' "
    "ARGS=\"-m 'not (deep or long)' -k 'test_promotion.py or test_rejoin.py or test_slots.py'\"",
    "lifecycle": "lifecycle ARGS='--minutes 6 --seed {seed}'",
    "postgresql-faults": "postgresql-faults ARGS='--minutes 0.5 --seed {seed}'",
    "sim": "sim ARGS='--minutes 1 --seed {seed}'",
    "powercuts": "powercuts ARGS='--times 5 --seed {seed}'",
}  # fmt: skip

RUN_ALONE = frozenset({BUILD, "test", *CI, "deep", "vm-test", "install-test"})
"""The steps of the release check that fill two cores or have a time limit. The others have one cluster each."""
USE_PACKAGES = frozenset({"package-test", "manual", "applications", "wine", "sdk"})
"""The steps that run one after another, because they share the files in dist/."""

ROTATION = {
    "deep": "deep",
    "long": "long",
    **{name: f"{name} {suite.rotation}".strip() for name, suite in SUITES.items() if suite.rotation is not None},
    "lifecycle-lasting": "lifecycle ARGS='--lasting --minutes 20 --seed {seed}'",
}

SIZES = {
    "TIMES": "2", "HASYS_TIMES": "2", "SWITCHOVERS": "10", "HASYS_MOVES": "6", "HASYS_ARCHIVE_MOVES": "6",
    "HASYS_RESTORE_MINUTES": "2", "HASYS_RESTORE_POINTS": "3", "HASYS_MEGABYTES": "200",
}  # fmt: skip
"""The repetitions and sizes of every step outside CI. A suite that is started by its own name has its full size."""

READ_NO_PROSE = frozenset({"lifecycle", "postgresql-faults", "sim", "powercuts"})
"""The steps whose result outlasts a change of the pages. The others repeat the test files that may read a page."""
KINDS = {"ci": CI, "release": RELEASE, "rotation": ROTATION}


def step_log(root: Path, sources: Sources, kind: str, step: str) -> StepLog:
    path = results_dir(root) / sources.code / f"{kind}.{step}.jsonl"
    return StepLog(path, None if step in READ_NO_PROSE else sources.prose)


def unfinished_release_steps(root: Path) -> list[str]:
    """Return the steps that have not passed on exactly the files below ``root``."""
    sources = committed_sources(root)
    return [name for name in RELEASE if sources is None or not step_log(root, sources, "release", name).has_passed()]
