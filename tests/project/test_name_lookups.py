"""Check that the code of the agent, the guard and the store calls no name service except through a child process."""

import re

import pytest

from tests import ROOT

DAEMON_CODE = (
    "api/server/**/*.py", "features/*/agent.py", "features/*/agent/**/*.py", "guard/**/*.py", "monitors/**/*.py",
    "features/migration/adoption/**/*.py", "reconciler/**/*.py", "resources/**/*.py", "store/**/*.py",
)  # fmt: skip
LOOKUP = re.compile(
    r"^\s*(import|from) (pwd|grp|spwd)\b|\bshutil\.chown\b|\bos\.(getgrouplist|initgroups|path\.expanduser)\b"
    r"|\.(getaddrinfo|gethostby\w+|getfqdn|getnameinfo)\b|\.(owner|username)\(\)|\bextra_groups=|--init-groups"
)


def test_daemons_use_the_module_for_name_services() -> None:
    found = [
        f"{file.relative_to(ROOT)}:{number}"
        for pattern in DAEMON_CODE
        for file in (ROOT / "hasys").glob(pattern)
        for number, line in enumerate(file.read_text("utf-8").splitlines(), 1)
        if LOOKUP.search(line)
    ]
    assert found == [], "use hasys.util.name_service"


@pytest.mark.parametrize(
    "line", ["import pwd", "from grp import getgrnam", "path.owner()", "loop.getaddrinfo(host, 0)"]
)
def test_direct_lookup_is_recognized(line: str) -> None:
    assert LOOKUP.search(line)
