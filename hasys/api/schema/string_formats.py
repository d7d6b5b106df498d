"""The text formats that a schema rule can require.

Each check returns what is wrong and how to fix it, or "" if the text is valid. The docstring of a check is the
description of its format in docs/reference/manifests.md, so it is a noun phrase.
"""

from __future__ import annotations

import ipaddress
import re
import signal
from collections.abc import Callable, Mapping

from hasys.model import cgroup_path_validation
from hasys.model.rates import parse_rate
from hasys.v1 import rules_pb2

MAX_USER_NAME_CHARS = 256
"""The maximum length of a user's name."""
_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", re.ASCII)
_DOMAIN = re.compile(
    r"(?!.*\.\d+\.?$)([A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?\.){1,20}[A-Za-z0-9-]{2,63}\.?", re.ASCII
)
_MAX_DOMAIN_CHARS = 246
"""The limit leaves room for a companion record whose name is seven characters longer."""
_INTERFACE = re.compile(r"[!-.0-~]{1,15}", re.ASCII)

_PATH = re.compile(r"(/[\w.+@-]+)+", re.ASCII)
_FENCE_AGENT = re.compile(r"fence_[a-z0-9_]{1,60}")
_UNIT = re.compile(r"[A-Za-z0-9][\w.@:-]{0,190}\.service", re.ASCII)
_MAX_DIRECTORY_CHARS = 1024
"""The guard accepts no longer paths."""
_RELATIVE_PATH = re.compile(r"[^/\0]{1,255}(/[^/\0]{1,255})*")
_MODE = re.compile(r"0?[0-7]{3}", re.ASCII)
_VOLATILE_TREES = ("/proc/", "/sys/", "/dev/", "/run/", "/tmp/", "/var/run/")  # noqa: S108
_POSTGRESQL = re.compile(r"\d{1,2}(\.\d)?/[A-Za-z0-9][\w.-]{0,62}", re.ASCII)
_DOTS = frozenset((".", ".."))
_SYSTEM_TREES = ("/proc/", "/sys/", "/dev/", "/run/", "/boot/", "/usr/", "/etc/", "/bin/", "/sbin/", "/lib/", "/lib64/")
_SYSTEM_PATHS = frozenset(tree[:-1] for tree in _SYSTEM_TREES) | {
    "/var", "/var/lib", "/var/log", "/var/run", "/tmp", "/home", "/root",  # noqa: S108
}  # fmt: skip
"""The directories that must not be mounted over, because the mount would hide their contents."""


def check_label(text: str) -> str:
    """DNS label (RFC 1123)."""
    if _LABEL.fullmatch(text):
        return ""
    suggestion = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")
    hint = f": write {suggestion}" if _LABEL.fullmatch(suggestion) and text.isascii() else ""
    return f"{_quote(text)} is no DNS label: use a-z, 0-9 and '-', at most 63 characters, no '-' at either end{hint}"


def check_domain(text: str) -> str:
    """Fully qualified DNS name."""
    if _DOMAIN.fullmatch(text) and len(text) <= _MAX_DOMAIN_CHARS:
        return ""
    return f"{_quote(text)} is no whole name of a service in the DNS: write it like shop.example.com"


def check_ip_prefix(text: str) -> str:
    """Host address with a prefix length."""
    address, slash, _ = text.partition("/")
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        return f"{_quote(text)} is no address with prefix length: write it like 10.0.0.1/24 or fd00::1/64"
    if not slash:
        return f"{_quote(text)} has no prefix length: write {text}/{24 if interface.version == 4 else 64}"
    if not text.rpartition("/")[2].isdecimal():
        return f"{_quote(text)}: write the prefix as a length: {address}/{interface.network.prefixlen}"
    ip, network = interface.ip, interface.network
    if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped is not None:
        return f"{address} is an address of IPv4: write {ip.ipv4_mapped}/24"
    if not network.prefixlen:
        return f"{_quote(text)} would be the way to every address there is: write the prefix length of your network"
    if ip.is_unspecified or ip.is_multicast or ip.is_loopback or ip == ipaddress.IPv4Address("255.255.255.255"):
        return f"{address} cannot move between nodes: use an address of your network"
    if "%" in text:
        return f"{_quote(text)}: leave the scope out: the interface is a field of its own"
    if interface.version == 4 and network.prefixlen < 31:
        if ip == network.network_address:
            return f"{address} is the name of the network {network}: use an address inside it"
        if ip == network.broadcast_address:
            return f"{address} is the broadcast address of {network}: use an address inside it"
    return ""


def check_ip_address(text: str) -> str:
    """IPv4 or IPv6 address."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return f"{_quote(text)} is no IP address"
    return ""


def check_interface(text: str) -> str:
    """Linux interface name."""
    if ":" in text:
        return f"{_quote(text)} is the label of an address: write the interface, {_quote(text.partition(':')[0])}"
    if _INTERFACE.fullmatch(text) and text not in (".", ".."):
        return ""
    return f"{_quote(text)} is no interface name: 1 to 15 characters, no '/' and no white space"


def check_absolute_path(text: str) -> str:
    """Absolute path."""
    if text.startswith("/") and len(text) < 4096:
        return ""
    return f"{_quote(text)} is no absolute path: begin with '/'"


def check_mount_point(text: str) -> str:
    """Mount point that does not hide a system directory."""
    if not _PATH.fullmatch(text) or _DOTS & set(text.split("/")):
        return f"{_quote(text)} is no plain absolute path: letters, digits and ._+@- between single '/'"
    if text in _SYSTEM_PATHS or text.startswith(_SYSTEM_TREES):
        return f"{text} belongs to the system: mount below /srv, /mnt or /var/lib, for example"
    return ""


def check_directory(text: str) -> str:
    """Absolute path of a data directory; names may contain spaces and letters of any script."""
    first, *names = text.split("/")
    plain = text.isprintable() and "\\" not in text and len(text) <= _MAX_DIRECTORY_CHARS
    if first or not plain or any(name in ("", ".", "..") or name != name.strip() for name in names):
        return f"{_quote(text)} is no path of a directory: write it like /srv/files, without '/' at its end"
    return check_mount_point("/".join([first, *("x" if not _PATH.fullmatch(f"/{name}") else name for name in names)]))


def check_relative_path(text: str) -> str:
    """Path of a subdirectory, relative to the enclosing directory."""
    if any(char in text for char in "*?["):
        return f"{_quote(text)} is a pattern: name whole directories"
    if _RELATIVE_PATH.fullmatch(text) and not _DOTS & set(text.split("/")):
        return ""
    return f"{_quote(text)} is no path from the directory on: write it like 15/main/log, without '/' at either end"


def check_persistent_file(text: str) -> str:
    """Absolute path of a file that survives a reboot."""
    if not _PATH.fullmatch(text) or _DOTS & set(text.split("/")):
        return f"{_quote(text)} is no plain absolute path: letters, digits and ._+@- between single '/'"
    return f"{text} does not outlive a reboot: name a file of a disk" if text.startswith(_VOLATILE_TREES) else ""


def check_mode(text: str) -> str:
    """Permissions in octal."""
    return "" if _MODE.fullmatch(text) else f'{_quote(text)} is no mode: write it like "0640"'


def check_rate(text: str) -> str:
    """Bytes per second."""
    return "" if parse_rate(text) else f"{_quote(text)} is no rate, or too small: write it like 200MB/s"


def check_share_option(text: str) -> str:
    """One option of exports(5), or one line of smb.conf(5)."""
    if not text or not text.isprintable() or len(text) > 1000 or text[0] in "#;[":
        return f"{_quote(text)} is not one printable option"
    return ""


def check_service_unit(text: str) -> str:
    """Name of a systemd service."""
    if not _UNIT.fullmatch(text) and _UNIT.fullmatch(f"{text}.service"):
        return f"{_quote(text)} is no whole name of a service: write {text}.service"
    if not _UNIT.fullmatch(text):
        return f"{_quote(text)} is no name of a service: write it like nginx.service or postgresql@15-main.service"
    if text.endswith("@.service"):
        return f"{text} is a template: name one of its services, like postgresql@15-main.service"
    return "hasys cannot manage itself" if text.startswith("hasys") else ""


def check_fence_agent(text: str) -> str:
    """Name or absolute path of a fence agent."""
    if _FENCE_AGENT.fullmatch(text) or (text.startswith("/") and not check_absolute_path(text)):
        return ""
    return f"{_quote(text)} is no fence agent: write its name, like fence_ipmilan, or its absolute path"


def check_fence_option(text: str) -> str:
    """Single-line value that is passed to a fence agent."""
    return "" if text.isprintable() and len(text) <= 1000 else f"{_quote(text)} is not one printable line"


def check_network(text: str) -> str:
    """Address range, as in pg_hba.conf."""
    try:
        parsed = ipaddress.ip_network(text, strict=False)
    except ValueError:
        parsed = None
    if parsed is None or "/" not in text:
        return f"{_quote(text)} is no network: write it like 192.0.2.0/24 or fd00::/64"
    return "" if ipaddress.ip_interface(text).ip == parsed.network_address else f"{text} is one address: write {parsed}"


def check_postgresql(text: str) -> str:
    """PostgreSQL cluster as Debian's packages name it, or its data directory."""
    if _POSTGRESQL.fullmatch(text) or (_PATH.fullmatch(text) and not _DOTS & set(text.split("/"))):
        return ""
    return f"{_quote(text)} is no PostgreSQL cluster: write it like 15/main (pg_lsclusters), or the data directory"


def check_cgroup(text: str) -> str:
    """Control group of one program, relative to the root of the hierarchy."""
    error = cgroup_path_validation.path_error(text)
    return f"{_quote(text)} {error}" if error else ""


def check_signal(text: str) -> str:
    """Signal: SIGTERM, TERM or 15."""
    return "" if signal_number(text) else f"{_quote(text)} is no signal: write it like SIGTERM, TERM or 15"


def signal_number(text: str) -> int:
    """Return the number of a signal written like SIGTERM, TERM or 15, or 0 if there is no such signal."""
    if text.isascii() and text.isdecimal():
        number = int(text) if len(text) < 4 else 0
        return number if number in signal.valid_signals() else 0
    name = text if text.startswith("SIG") else f"SIG{text}"
    member = signal.Signals.__members__.get(name)
    return int(member) if member is not None else 0


def check_user_name(text: str) -> str:
    """Name of a user or of a directory service group, as shown in the history: one printable line."""
    if not text or text != text.strip() or not text.isprintable():
        return f"{text[:40]!a} is no name: one line of printable characters, without a space at either end"
    return (
        f"{text[:40]}...: a name has at most {MAX_USER_NAME_CHARS} characters"
        if len(text) > MAX_USER_NAME_CHARS
        else ""
    )


def check_group_name(text: str) -> str:
    """Name of a group, or of a farm instance such as web@n1."""
    return next(filter(None, map(check_label, text.split("@", 1))), "")


def _pattern_check(description: str, pattern: str, error: str) -> Callable[[str], str]:
    """Return a check that requires ``pattern``. ``description`` appears in the manifest reference."""
    regex = re.compile(pattern, re.ASCII)

    def check(text: str) -> str:
        return "" if regex.fullmatch(text) else f"{_quote(text)} {error}"

    check.__doc__ = description
    return check


check_system_user = _pattern_check(
    "User name or decimal uid.", r"[a-z_][a-z0-9_-]{0,31}\$?|\d{1,10}", "is no user name or uid"
)

FORMAT_CHECKS: Mapping[int, Callable[[str], str]] = {
    rules_pb2.FORMAT_DNS_LABEL: check_label,
    rules_pb2.FORMAT_GROUP: check_group_name,
    rules_pb2.FORMAT_IP_PREFIX: check_ip_prefix,
    rules_pb2.FORMAT_DOMAIN: check_domain,
    rules_pb2.FORMAT_INTERFACE: check_interface,
    rules_pb2.FORMAT_ABSOLUTE_PATH: check_absolute_path,
    rules_pb2.FORMAT_USER: check_system_user,
    rules_pb2.FORMAT_ENV_NAME: _pattern_check(
        "Name of an environment variable.",
        r"[A-Za-z_][A-Za-z0-9_]{0,254}",
        "is no name of an environment variable: use letters, digits and '_', no digit first",
    ),
    rules_pb2.FORMAT_SIGNAL: check_signal,
    rules_pb2.FORMAT_IP: check_ip_address,
    rules_pb2.FORMAT_DEVICE: _pattern_check(
        "Path of a block device.",
        r"/dev(/(?!\.\.?(/|$))[\w.+@:=-]+)+",
        "is no path of a device: write it like /dev/disk/by-id/...",
    ),
    rules_pb2.FORMAT_MOUNT_POINT: check_mount_point,
    rules_pb2.FORMAT_DIRECTORY: check_directory,
    rules_pb2.FORMAT_FS_TYPE: _pattern_check(
        "Type of a file system.", r"[a-z0-9][a-z0-9._-]{0,31}", "is no type of a file system: write it like ext4 or xfs"
    ),
    rules_pb2.FORMAT_MOUNT_OPTION: _pattern_check(
        "One option of mount(8).",
        r"[\w.+@:=/%-]{1,128}",
        "is no mount option: write one per item, like noatime or data=ordered",
    ),
    rules_pb2.FORMAT_SERVICE_UNIT: check_service_unit,
    rules_pb2.FORMAT_FENCE_AGENT: check_fence_agent,
    rules_pb2.FORMAT_FENCE_OPTION: check_fence_option,
    rules_pb2.FORMAT_DRBD_RESOURCE: _pattern_check(
        'Name of a resource of DRBD; to its tools "all" means every one.',
        r"(?!all$)[A-Za-z0-9_][\w.+-]{0,63}",
        "is no name of a DRBD resource: write it as drbd.conf does, like r0",
    ),
    rules_pb2.FORMAT_POSTGRESQL: check_postgresql,
    rules_pb2.FORMAT_NETWORK: check_network,
    rules_pb2.FORMAT_CGROUP: check_cgroup,
    rules_pb2.FORMAT_BELOW: check_relative_path,
    rules_pb2.FORMAT_RATE: check_rate,
    rules_pb2.FORMAT_FILE: check_persistent_file,
    rules_pb2.FORMAT_MODE: check_mode,
    rules_pb2.FORMAT_SHARE: _pattern_check(
        "Name of a share of SMB.",
        r"[\w][\w.-]{0,78}\$?",
        "is no name of a share: use letters, digits, '.', '_' and '-'",
    ),
    rules_pb2.FORMAT_SHARE_OPTION: check_share_option,
    rules_pb2.FORMAT_PERSON: check_user_name,
    rules_pb2.FORMAT_SHA256: _pattern_check(
        "SHA-256, as 64 hexadecimal digits.", r"[0-9a-f]{64}", "is no SHA-256: write 64 digits 0-9 and a-f"
    ),
}


def _quote(text: str) -> str:
    return repr(text if len(text) <= 60 else text[:57] + "...")
