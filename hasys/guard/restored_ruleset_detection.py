"""Distinguish the address filter's table from one that an administrator restored from a saved ruleset.

``nft list ruleset`` saves the table together with the time that its leases had left, so a restored table claims leases
that ended long ago. The kernel gives each new table a handle that it never reuses. The guard records that handle and
the boot ID in the only rule of an unused chain. After a restore the record names another table, or, if the file was
loaded on top of the existing table, the chain has two rules.
"""

import re

from hasys.linux.procfs import boot_id

_TABLE_HANDLE = re.compile(r"^table .*# handle (\d+)$", re.MULTILINE)
_RECORD = re.compile(r'comment "(hasys origin [^"]*)"')


def is_restored(listing: str) -> bool:
    """Return whether a table, listed with handles, was loaded from a saved ruleset.

    A table without a record does not count as restored. Either an earlier release created it, whose saved rules nft
    cannot load, or a guard died before it wrote the record, in which case the table holds no lease.
    """
    records = _RECORD.findall(listing)
    return bool(records) and records != [_origin_marker(listing)]


def origin_marker_commands(table: str, listing: str) -> str:
    """Return the nftables commands that mark a table so that a copy restored from a file can be detected.

    ``listing`` is the table, listed with handles. Return "" if the table has the marker already.
    """
    record = _origin_marker(listing)
    if not record or _RECORD.search(listing):
        return ""
    return f'add chain netdev {table} origin\nadd rule netdev {table} origin return comment "{record}"'


def _origin_marker(listing: str) -> str:
    handle = _TABLE_HANDLE.search(listing)
    return f"hasys origin {boot_id()} {handle[1]}" if handle else ""
