"""Give the server the variables of Debian's file ``environment``, as ``pg_ctlcluster`` does."""

import re
import shlex
from collections.abc import Mapping, Sequence

from hasys.resources.postgresql.configuration.syntax import split_lines
from hasys.resources.postgresql.local_instance_discovery import SETTING_TIMEOUT_SECONDS, PostgresCluster, setpriv_prefix
from hasys.resources.read_budget import MAX_BYTES, ReadBudget
from hasys.util import commands
from hasys.util.files import is_regular_file

_LINE = re.compile(r"\s*([A-Za-z_]\w*)(?:\s*=\s*|\s+)(?:'((?:[^'\\\0]|\\.|'')*)'|([^\s#'=\0]+))\s*(?:#.*)?", re.ASCII)
_IGNORED = re.compile(r"PG(DATA|PORT|PASSWORD|SERVICE|HOSTADDR|TARGETSESSIONATTRS|SSL\w*)")
"""The variables that would move the server, or break the connection of a standby to its primary."""
_EXPORT_SCRIPT = 'eval "unset HASYS_EXPORTS; export $HASYS_EXPORTS"; exec "$@"'


def read_variables(cluster: PostgresCluster) -> dict[str, str]:
    """Return the variables, if the server's user can read the file. The call blocks, and may raise ``OSError``."""
    file = cluster.config.with_name("environment")
    if not (cluster.is_debian_layout and is_regular_file(file)):
        return {}
    argv = [*setpriv_prefix(cluster.user), "cat", str(file)]
    result = commands.run(argv, timeout=SETTING_TIMEOUT_SECONDS, check=False, cwd="/", max_output_bytes=MAX_BYTES + 1)
    ReadBudget().spend_on_text(file, result.exact_stdout)
    return parse_variables(result.exact_stdout)


def parse_variables(text: str) -> dict[str, str]:
    """Parse the file. Unlike in postgresql.conf, names keep their case, and a backslash only quotes a character."""
    return {
        match[1]: match[3] or re.sub(r"[\\'](.)", r"\1", match[2])
        for match in map(_LINE.fullmatch, split_lines(text))
        if match and not _IGNORED.fullmatch(match[1])
    }


def with_variables(argv: Sequence[str], variables: Mapping[str, str]) -> tuple[list[str], dict[str, str]]:
    """Return a command that sets the variables and then runs ``argv``, and the environment that this command needs.

    The server's user owns the file, so a variable such as LD_PRELOAD must not reach the launcher, which runs as root.
    The values may be secret, so they must not be arguments either.
    """
    if not variables:
        return list(argv), {}
    exports = shlex.join(f"{name}={value}" for name, value in variables.items())
    return ["/bin/sh", "-c", _EXPORT_SCRIPT, "hasys-environment", *argv], {"HASYS_EXPORTS": exports}
