"""Detect the product to which a configuration belongs. Products are named as in ``hasys config import``."""

import re
from collections.abc import Callable
from pathlib import Path

from hasys.features.migration.importing import hasys_v5, patroni, safekit
from hasys.features.migration.importing.hasys_v5.installation import SETTINGS_FILE
from hasys.features.migration.importing.sources import Files, find_file
from hasys.model.coded_messages import msg

_KEEPALIVED = re.compile(
    r"^[ \t]*(?:@\S+[ \t]+)?"
    r"(?:vrrp_(?:instance|sync_group|script)|virtual_server|global_defs|include[rmwba]?)(?:[ \t{]|$)",
    re.MULTILINE,
)
_PACEMAKER = re.compile(
    r"<(?:cib|crm_config|primitive)[\s/>]|^[ \t]*(?:(?:sudo +)?crm +configure +)?primitive[ \t]"
    r"|^[ \t]*(?:sudo +)?pcs[ \t]|^Cluster Name:",
    re.MULTILINE,
)
_TESTS: dict[str, Callable[[str], object]] = {
    "safekit": safekit.is_configuration,
    "pacemaker": _PACEMAKER.search,
    "keepalived": _KEEPALIVED.search,
    "patroni": patroni.is_configuration,
    "hasys-v5": hasys_v5.is_settings_file,
}
_PACEMAKER_RELATIVE = re.compile(
    r"\(class=\w+ (?:provider|type)=|^[ \t*]*(?:Current DC:|totem[ \t]*\{)|\(ocf::?\w+:[\w.-]+\):|<crm_mon\b"
    r"|<pacemaker-result\b|^(?:Location|Ordering|Colocation) Constraints:",
    re.MULTILINE,
)
"""Matches the listings of pcs, the status of a cluster, and corosync.conf."""
_HEARTBEAT = re.compile(
    r"\b(?:IPaddr2?|Filesystem|drbddisk|ldirectord)::\S|^(?:deadtime|auto_failback)[ \t]"
    r"|\A(?:[ \t]*(?:#.*)?\n)*+[A-Za-z][\w.-]*[ \t]+\d+(?:\.\d+){3}(?:/\S*)?(?:[ \t]+[A-Za-z]\S*)*\s*\Z",
    re.MULTILINE,
)
"""Matches haresources and ha.cf."""
_MAX_EXAMINED_CHARS = 1 << 20
_MAIN_FILES = ("keepalived.conf", "cib.xml", "patroni.yml", "patroni.yaml", "config.yml", "haresources")


def detect_text(text: str) -> list[str]:
    """Return the products whose configuration the text could be, beginning with the most likely."""
    text = text[:_MAX_EXAMINED_CHARS]
    return [product for product, test in _TESTS.items() if test(text)]


def explain_unsupported_format(text: str) -> str:
    """For a text that no importer recognizes, return what it is and what to do, or "" if that is unknown."""
    text = text[:_MAX_EXAMINED_CHARS]
    if _PACEMAKER_RELATIVE.search(text):
        return msg(
            "importer.pacemaker_listing",
            "this describes a Pacemaker cluster, but is not its whole configuration; import the output of "
            "'pcs cluster cib' or 'cibadmin --query'",
        )
    if _HEARTBEAT.search(text):
        return msg(
            "importer.heartbeat",
            "this looks like haresources or ha.cf of Heartbeat, which hasys cannot import; set up each service with "
            "'hasys protect' instead (see 'hasys help protect-a-service')",
        )
    return ""


def detect_files(files: Files) -> list[str]:
    """Return the products whose directory or archive has these files."""
    names = {"safekit": safekit.CONFIG_FILE, "hasys-v5": SETTINGS_FILE}
    return [product for product, name in names.items() if find_file(files, name)]


def find_main_file(directory: Path) -> Path | None:
    """Return the configuration file in a directory such as /etc/keepalived, if there is exactly one."""
    paths = [directory / name for name in _MAIN_FILES if (directory / name).is_file()]
    return paths[0] if len(paths) == 1 else None
