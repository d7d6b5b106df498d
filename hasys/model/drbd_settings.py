"""Find the DRBD settings with which a volume can lose acknowledged writes. This module performs no I/O."""

import re
from collections.abc import Sequence

from hasys.model.coded_messages import msg

_SETTING = re.compile(r"^\s*(protocol|after-sb-[012]pri|quorum)\s+([\w-]+);", re.ASCII | re.MULTILINE)
_HARMLESS_POLICIES = ("disconnect", "discard-zero-changes", "consensus", "call-pri-lost-after-sb")
"""These discard no write. The last two only apply the policy ``after-sb-0pri``."""
BOOT_SERVICE = "drbd.service"
"""Listed among the settings while it is enabled. It connects every resource before hasys can compare the disks."""


def list_required_settings(show_output: str, replicas: int) -> list[str]:
    """Return the settings that a resource with this many replicas lacks. ``drbdsetup show`` omits the defaults."""
    required, has_quorum = set[str](), False
    for name, value in _SETTING.findall(show_output):
        if name == "quorum":
            has_quorum = value in ("majority", "all") or (value.isdigit() and 2 * int(value) > replicas)
        elif name == "protocol":
            required |= set() if value == "C" else {"protocol C"}
        elif value not in _HARMLESS_POLICIES:
            required.add(f"{name} disconnect")
    if replicas > 2 and not has_quorum:  # No replica record tells which of three has the latest writes.
        required.add("quorum majority")
    return sorted(required)


def describe_required_settings(resource: str, node: str, settings: Sequence[str]) -> str:
    if not (settings := [setting for setting in settings if setting != BOOT_SERVICE]):
        return msg(
            "drbd_settings.connects_at_boot",
            "drbd.service on {node} connects at boot, so a server that is reverted to a snapshot can overwrite the "
            "other replica; bring {resource} up with a unit drbd-volume-{resource}.service, as the reference of "
            "ReplicatedVolume shows, and run 'systemctl disable drbd'",
            node=node,
            resource=resource,
        )
    return msg(
        "drbd_settings.unsafe",
        "DRBD on {node} can lose acknowledged writes; set '{settings}' in the resource file on every node, and run "
        "'drbdadm adjust {resource}'",
        node=node,
        settings=" ".join(setting if setting.endswith("}") else f"{setting};" for setting in settings),
        resource=resource,
    )
