"""Test that the variables of Debian's file reach a program unchanged, and nothing that runs before it."""

import getpass
import subprocess
from types import SimpleNamespace

from hasys.resources.postgresql.environment_file import read_variables, with_variables

FILE = r"""# COMMENT = 1
Secret = 'it''s \'$HOME\' # `id`'  # A comment.
NLS_LANG KOREAN_KOREA.KO16MSWIN949
EMPTY=''
PGPASSWORD = 'of another role'
not.a.name = 1
"""


def test_variables_are_set_only_by_the_unprivileged_command(tmp_path):
    cluster = SimpleNamespace(config=tmp_path / "postgresql.conf", is_debian_layout=True, user=getpass.getuser())
    assert with_variables(["env"], read_variables(cluster)) == (["env"], {})
    (tmp_path / "environment").write_text(FILE)
    expected = {"Secret": "it's '$HOME' # `id`", "NLS_LANG": "KOREAN_KOREA.KO16MSWIN949", "EMPTY": ""}
    assert read_variables(cluster) == expected
    argv, environment = with_variables(["printenv", *expected], expected)
    assert expected.keys().isdisjoint(environment)
    assert "KOREAN" not in " ".join(argv)
    assert subprocess.check_output(argv, env=environment, text=True).splitlines() == list(expected.values())
