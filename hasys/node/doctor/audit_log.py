"""The check of ``hasys doctor`` for lease renewals that fill the audit log."""

import os
import re
import sys
import time
from collections.abc import Iterator

from hasys.model.coded_messages import msg
from hasys.node.doctor import confined_services
from hasys.node.doctor.host_checks import WARN, Finding
from hasys.util.installation import find_home

RULES_FILE = "/etc/audit/rules.d/hasys.rules"
_RECENT_SECONDS = 5
_TAIL_BYTES = 1 << 20
_RENEWAL = re.compile(r"type=NETFILTER_CFG msg=audit\((\d+)\.\S+ table=hasys_\S+ .*op=nft_register_setelem")


def check_audit_log() -> Iterator[Finding]:
    """Warn if the kernel is logging the lease renewals of this node, which soon displace all other audit records."""
    log = confined_services.read_audit_log(_TAIL_BYTES)
    if any(int(second) >= time.time() - _RECENT_SECONDS for second in _RENEWAL.findall(log)):
        rule = f"-a always,exclude -F msgtype=NETFILTER_CFG -F exe={_find_interpreter()}"
        detail = msg("audit_log.flooded", "every lease renewal is logged, so older records are soon rotated away")
        yield Finding(WARN, "audit log", detail, f"echo '{rule}' >>{RULES_FILE} && augenrules --load")


def _find_interpreter() -> str:
    """Return a path that outlasts upgrades. The kernel compares inodes, and each version is a link to that file."""
    home = find_home()
    return os.path.realpath(home / "runtime/bin/python" if home and (home / "runtime").is_dir() else sys.executable)
