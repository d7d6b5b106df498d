"""Translate the virtual addresses, routes and rules of a VRRP instance."""

import ipaddress
from collections.abc import Callable, Sequence

from hasys.api.schema import string_formats
from hasys.features.migration.importing.keepalived import unsupported_settings, virtual_macs
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker
from hasys.features.migration.importing.result import ImportResult, to_dns_label
from hasys.model.coded_messages import msg

_OPTIONS_WITH_VALUE = ("dev", "label", "scope", "brd", "broadcast", "peer", "preferred_lft", "track_group")
_UNSUPPORTED_ROUTE_WORDS = ("or", "nexthop", "track_group")
"""The keywords of keepalived's routes that a single ip-route(8) command cannot express."""
_IP_COMMAND_TIMEOUT = "5s"
"""The guaranteed failover time includes command timeouts. These commands only call the kernel, so theirs is short."""
_REMOVALS = {"route": '"$@" proto 18 || "$@" proto 112 || true', "rule": '"$@" || true'}
"""At boot there is nothing to remove. keepalived's protocol number, 112 in old builds, spares the host's own routes."""
ADDRESS_BLOCKS = ("virtual_ipaddress", "virtual_ipaddress_excluded")


class AddressTranslator:
    """Translates the virtual addresses of a file. Each address can belong to only one group."""

    def __init__(self, result: ImportResult, settings: SettingTracker) -> None:
        self._result, self._settings = result, settings
        self._line_by_address: dict[str, int] = {}

    def add_virtual_ip(
        self,
        entry: ConfigEntry,
        group: str,
        interface_for: Callable[[ConfigEntry], object],
        mac_for: Callable[[ConfigEntry], str],
        announce_interval: str,
    ) -> str:
        """Add a ``VirtualIP`` for a line such as ``10.0.0.1/24 dev eth1 label eth1:1``.

        As in keepalived, an address without a prefix length is a host address. Returns the name of the resource, or ""
        if the line cannot be translated.
        """
        address = self._parse_address(entry)
        interface = interface_for(entry)
        error = next(filter(None, map(interface_name_error, _interface_names(interface))), "")
        if address is None or error:
            self._result.lacks_address |= entry.name.partition("/")[0] not in self._line_by_address
            if error:
                self._settings.mark_untranslated(
                    entry, msg("keepalived.unknown_interface", t"cannot determine the interface: {error}")
                )
            return ""
        self._line_by_address[str(address.ip)] = entry.line
        mac = mac_for(entry)
        dropped = [option for option in _unsupported_options(entry.words[1:]) if not (mac and option == "use_vmac")]
        if dropped:
            self._settings.mark_untranslated(
                entry, msg("keepalived.options_dropped", "imported without {options}", options=", ".join(dropped)[:80])
            )
        spec = {
            "address": str(address),
            "interface": interface,
            **({"virtualMAC": mac} if mac else {}),
            **({"announceInterval": announce_interval} if announce_interval else {}),
        }
        return self._result.add_object("VirtualIP", to_dns_label(f"ip-{address.ip}", "ip"), spec, group)

    def _parse_address(self, entry: ConfigEntry) -> ipaddress.IPv4Interface | ipaddress.IPv6Interface | None:
        self._settings.mark_used(entry)
        try:
            address = ipaddress.ip_interface(entry.name)
        except ValueError:
            self._settings.mark_untranslated(
                entry,
                unsupported_settings.placeholder_skip_reason(entry)
                or msg("importer.not_an_ip_address", "not an IP address"),
            )
            return None
        error = string_formats.check_ip_prefix(str(address))
        line = self._line_by_address.get(str(address.ip))
        if error or line is not None:
            self._settings.mark_untranslated(
                entry,
                error or msg("keepalived.duplicate_address", t"the address is already defined on line {line}"),
            )
            return None
        return address


def interface_name_error(name: str) -> str:
    """Return why a word cannot name an interface, or "" if it can."""
    try:
        ipaddress.ip_interface(name)
    except ValueError:
        return string_formats.check_interface(name)
    return msg(
        "keepalived.address_as_interface", t"{name} is an IP address; specify the interface that has it, such as eth0"
    )


def explicit_interface(entry: ConfigEntry, instance: ConfigEntry | None = None) -> str:
    """Return the interface that the line names with ``dev``, or "" if it names none or the one of ``use_vmac``."""
    words = entry.words
    name = next((words[n + 1] for n in range(1, len(words) - 1) if words[n] == "dev"), "")
    return "" if instance is not None and name == virtual_macs.interface_name(instance) else name


def _interface_names(interface: object) -> Sequence[str]:
    return list(interface.values()) if isinstance(interface, dict) else [str(interface)]


def _unsupported_options(words: Sequence[str]) -> list[str]:
    """Return the options that a ``VirtualIP`` does not support, such as labels, flags and lifetimes."""
    options, position = [], 0
    while position < len(words):
        length = 2 if words[position] in _OPTIONS_WITH_VALUE else 1
        option = " ".join(words[position : position + length])
        if words[position] != "dev" and option != "scope global":
            options.append(option)
        position += length
    return options


def add_route_or_rule_command(
    result: ImportResult, settings: SettingTracker, entry: ConfigEntry, kind: str, group: str, after: Sequence[str]
) -> list[str]:
    """Add a ``Command`` for a line of ``virtual_routes`` or ``virtual_rules``, and return its name, if any.

    These lines have the syntax of ip-route(8) and ip-rule(8). ``kind`` is ``route`` or ``rule``.
    """
    ignored = ("no_track", "to") if kind == "route" else ("no_track",)
    words = ["via" if word == "gw" else word for word in entry.words if word not in ignored]
    error = unsupported_settings.placeholder_skip_reason(entry)
    if not error and set(_UNSUPPORTED_ROUTE_WORDS) & set(words):
        error = msg(
            "keepalived.ip_command_unsupported", t"write it as a Command that runs 'ip {kind} ...' and has an undo"
        )
    if error:
        settings.mark_untranslated(entry, error)
        return []
    settings.mark_used(entry)
    ip = ["ip", "-6"] if any(_is_ipv6(word) for word in words) else ["ip"]
    spec = {
        "run": {
            "command": [*ip, kind, *(["replace", *words, "proto", "18"] if kind == "route" else ["add", *words])],
            "timeout": _IP_COMMAND_TIMEOUT,
        },
        "standby": {
            "command": ["sh", "-c", _REMOVALS[kind], "sh", *ip, kind, "del", *words],
            "timeout": _IP_COMMAND_TIMEOUT,
        },
        "onStartFailure": "Continue",
        **({"after": list(after)} if after else {}),
    }
    return [result.add_object("Command", kind, spec, group)]


def _is_ipv6(word: str) -> bool:
    try:
        return ipaddress.ip_interface(word).version == 6
    except ValueError:
        return False
