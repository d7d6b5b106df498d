"""Recognize the shell commands that add an address, promote a DRBD volume or mount a disk."""

import ipaddress
import re
from itertools import pairwise
from typing import Any

from hasys.api.schema import string_formats
from hasys.features.migration.importing.shell_scripts import ShellCommand

_DRBD_RESOURCE = re.compile(r"^[ \t]*resource[ \t]+\"?([\w.-]+)\"?\s*\{", re.MULTILINE)
_DRBD_DEVICE = re.compile(r"^[^#\n]*?\bdevice[ \t]+(?:\"?/dev/drbd(\d+)|minor[ \t]+(\d+))", re.MULTILINE)


def parse_address(command: ShellCommand) -> dict[str, Any] | None:
    """Return the spec of the VirtualIP for ``ip address add`` or ``ifconfig``, or None."""
    words = command.operands
    following = dict(pairwise(words))
    if command.program == "ip" and len(words) > 2 and "address".startswith(words[0]) and words[1] in ("add", "replace"):
        address, interface = words[2], following.get("dev", "")
        is_complete = set(words[3::2]) <= {"dev", "label", "brd", "broadcast"}
    elif command.program == "ifconfig" and len(words := [word for word in words if word not in ("inet", "up")]) > 1:
        address = words[1] + (f"/{following['netmask']}" if "netmask" in following else "")
        interface, _, alias = words[0].partition(":")
        is_complete = bool(alias) and "/" in address and set(words[2::2]) <= {"netmask", "broadcast"}
    else:
        return None
    try:
        address = str(ipaddress.ip_interface(address))
    except ValueError:
        return None
    if not is_complete or "$" in interface or string_formats.check_interface(interface):
        return None
    return None if string_formats.check_ip_prefix(address) else {"address": address, "interface": interface}


def parse_mount(command: ShellCommand) -> dict[str, Any] | None:
    """Return the fields of a SharedDisk for ``mount [-t TYPE] [-o OPTIONS] DEVICE DIRECTORY``, or None."""
    if command.program != "mount":
        return None
    spec: dict[str, Any] = {}
    words, operands = iter(command.words[1:]), []
    for word in words:
        if word == "-t":
            spec["fsType"] = next(words, "")
        elif word == "-o":
            spec.setdefault("options", []).extend(next(words, "").split(","))
        else:
            operands.append(word)
    if len(operands) != 2 or not operands[0].startswith("/dev/"):
        return None
    return {"device": operands[0], "mountPoint": operands[1].rstrip("/"), **spec}


def promoted_resources(command: ShellCommand) -> list[str]:
    """Return the DRBD resources that ``drbdadm primary`` names."""
    is_promotion = command.program == "drbdadm" and command.operands[:1] == ["primary"]
    return command.operands[1:] if is_promotion else []


def parse_drbd_devices(text: str) -> dict[str, str]:
    """Return the resource of each device in a configuration file of DRBD."""
    _, *parts = _DRBD_RESOURCE.split(text)
    return {
        f"/dev/drbd{match[1] or match[2]}": name
        for name, body in zip(parts[::2], parts[1::2], strict=True)
        for match in _DRBD_DEVICE.finditer(body)
    }


def is_network_or_storage_command(command: ShellCommand) -> bool:
    """Return whether the command belongs to taking or releasing an address or a disk."""
    if command.program == "ip":
        return len(command.operands) > 1 and "address".startswith(command.operands[0]) and command.operands[1] != "show"
    return command.program in ("ifconfig", "arping", "mount", "umount", "drbdadm")
