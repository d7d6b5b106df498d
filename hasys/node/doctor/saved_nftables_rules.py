"""The doctor's check for hasys's own nftables tables in a firewall configuration that is loaded at boot."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

from hasys.linux.procfs import read_value
from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import WARN, Finding

_RULESET_FILES = ("nftables.conf", "nftables.d/*", "nftables/*", "nftables/rules/*", "sysconfig/nftables.conf")
"""The files below /etc that the distributions' nftables.service loads or usually includes."""
_OWN_TABLE = re.compile(r"^table \w+ hasys_", re.MULTILINE)
REMOVE_OWN_TABLES = "/^table [a-z]* hasys_/,/^}/d"
"""A sed script that deletes hasys's tables from the output of ``nft list ruleset``."""


def check_saved_rulesets(etc: Path = Path("/etc")) -> Iterator[Finding]:
    """Yield a warning for each firewall file that is loaded at boot and contains an nftables table of hasys.

    The tables name every interface. Most kernels refuse the whole file if one of them, such as a bond or a container's
    interface, does not exist yet.
    """
    for path in sorted(path for pattern in _RULESET_FILES for path in etc.glob(pattern) if path.is_file()):
        if _OWN_TABLE.search(read_value(path)):
            detail = msg(
                "doctor.saved_ruleset",
                "{path} contains tables of hasys; it will not load at boot if one of their interfaces is missing",
                path=path,
            )
            yield Finding(WARN, "firewall", detail, shlex.join(["sed", "-i", REMOVE_OWN_TABLES, str(path)]))
