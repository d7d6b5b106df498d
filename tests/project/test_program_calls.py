"""Check the rules for calls of other programs that ruff's banned-api cannot express."""

import re

import pytest

from tests import ROOT

RULES = {
    "call systemctl through hasys.util.systemd": (
        r"""(?<!\bin )[\[(]\s*["'](/[\w/]+/)?systemctl["']""",
        {
            "features/migration/adoption/patroni/inspection.py": "the command runs on another node",
            "lab/booted.py": "the command runs on a machine of the lab",
            "node/doctor/software_versions.py": "it reads the version like that of any program",
            "util/systemd.py": "the definition of the default reboot command in node.yaml",
            "workflows/installation/rollback.py": "the commands run on other nodes",
            "workflows/membership/node_preparation.py": "the commands are printed for the user",
        },
    ),
    "block a unit with hasys.util.systemd.block_start": (
        r"ConditionPathExists=!",
        {"util/systemd.py": "the definition"},
    ),
    "pass a timeout, or UNTIL_STALLED for long work": (
        r"\bNO_TIMEOUT\b|timeout=math\.inf",
        {
            "util/commands.py": "the definition",
            "features/backups/restic/repository.py": "the helper process ends restic when it makes no progress",
            "features/backups/mariadb/server.py": "each wait ends when the replay makes no progress",
            "features/backups/agent/backups/kit.py": "the caller limits the time of all sources of metadata",
            "resources/postgresql/backup/file_server.py": "the server runs until it is cancelled",
            "resources/systemd_unit/driver.py": "the timeouts of the resource and of the unit limit the job",
            "features/protect/steps/services/unit_jobs.py": "the wait ends when the unit makes no progress",
        },
    ),
}
"""Each rule has the pattern of a violation, and the files that are exempt with the reason."""


@pytest.mark.parametrize("rule", RULES)
def test_only_the_listed_files_are_exempt(rule: str) -> None:
    pattern, exempt = RULES[rule]
    package = ROOT / "hasys"
    files = (file for file in package.rglob("*.py") if re.search(pattern, file.read_text("utf-8")))
    assert {file.relative_to(package).as_posix() for file in files} == set(exempt), rule
