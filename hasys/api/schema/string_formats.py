"""The text formats that a schema rule can require.

Each check returns what is wrong and how to fix it, or "" if the text is valid. The docstring of a check is the
description of its format in docs/reference/manifests.md, so it is a noun phrase.
"""

import ipaddress
import re
import signal
from collections.abc import Callable, Mapping

from hasys.model import cgroup_path_validation, virtual_mac
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import parse_rate
from hasys.model.directory_exclusions import is_pattern
from hasys.model.manager_protection import MANAGER_UNIT
from hasys.model.protected_paths import check_replicable_path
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
    hint = (
        msg("format.label_suggestion", t"; try {suggestion}") if _LABEL.fullmatch(suggestion) and text.isascii() else ""
    )
    return msg(
        "format.dns_label",
        "{text} is not a valid DNS label: use a-z, 0-9 and '-', at most 63 characters, no '-' at either end{hint}",
        text=_quote(text),
        hint=hint,
    )


def check_domain(text: str) -> str:
    """Fully qualified DNS name."""
    if _DOMAIN.fullmatch(text) and len(text) <= _MAX_DOMAIN_CHARS:
        return ""
    return msg("format.domain", "{text} is not a fully qualified DNS name such as shop.example.com", text=_quote(text))


def check_ip_prefix(text: str) -> str:
    """Host address with a prefix length."""
    address, slash, _ = text.partition("/")
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        return msg(
            "format.ip_prefix",
            "{text} is not an address with a prefix length, such as 10.0.0.1/24 or fd00::1/64",
            text=_quote(text),
        )
    if not slash:
        return msg(
            "format.prefix_missing",
            "{text} has no prefix length: use {address}/{length}",
            text=_quote(text),
            address=text,
            length=24 if interface.version == 4 else 64,
        )
    if not text.rpartition("/")[2].isdecimal():
        return msg(
            "format.netmask",
            "{text}: specify the prefix as a length, as in {address}/{length}",
            text=_quote(text),
            address=address,
            length=interface.network.prefixlen,
        )
    ip, network = interface.ip, interface.network
    if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped is not None:
        return msg(
            "format.ipv4_mapped",
            "{address} is an IPv4 address: use {ipv4_address}/24",
            address=address,
            ipv4_address=ip.ipv4_mapped,
        )
    if not network.prefixlen:
        return msg(
            "format.prefix_zero",
            "{text} would add a route to every address: use the prefix length of your network",
            text=_quote(text),
        )
    if ip.is_unspecified or ip.is_multicast or ip.is_loopback or ip == ipaddress.IPv4Address("255.255.255.255"):
        return msg("format.address_not_movable", t"{address} cannot move between nodes: use an address in your network")
    if "%" in text:
        return msg(
            "format.address_scope", "{text}: remove the scope; the interface is a separate field", text=_quote(text)
        )
    if interface.version == 4 and network.prefixlen < 31:
        if ip == network.network_address:
            return msg("format.network_address", t"{address} is the network address of {network}: use a host address")
        if ip == network.broadcast_address:
            return msg(
                "format.broadcast_address", t"{address} is the broadcast address of {network}: use a host address"
            )
    return ""


def check_ip_address(text: str) -> str:
    """IPv4 or IPv6 address."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return msg("format.ip_address", "{text} is not a valid IP address", text=_quote(text))
    return ""


def check_interface(text: str) -> str:
    """Linux interface name."""
    if ":" in text:
        return msg(
            "format.address_label",
            "{text} is an address label: use the interface name {interface}",
            text=_quote(text),
            interface=_quote(text.partition(":")[0]),
        )
    if _INTERFACE.fullmatch(text) and text not in (".", ".."):
        return ""
    return msg(
        "format.interface",
        "{text} is not a valid interface name: use 1 to 15 characters, without '/' or white space",
        text=_quote(text),
    )


def check_absolute_path(text: str) -> str:
    """Absolute path."""
    if text.startswith("/") and len(text) < 4096:
        return ""
    return msg("format.absolute_path", "{text} is not an absolute path: it must begin with '/'", text=_quote(text))


def is_system_path(path: str) -> bool:
    """Return whether a disk that is mounted at this path would hide files of the operating system."""
    return path in _SYSTEM_PATHS or path.startswith(_SYSTEM_TREES)


def check_mount_point(text: str) -> str:
    """Mount point that does not hide a system directory."""
    if not _PATH.fullmatch(text) or _DOTS & set(text.split("/")):
        return msg(
            "format.plain_path",
            "{text} is not a valid absolute path: use only letters, digits and ._+@- separated by single '/'",
            text=_quote(text),
        )
    if is_system_path(text):
        return msg("format.system_path", t"{text} is a system path: mount under /srv, /mnt or /var/lib, for example")
    return ""


def check_directory(text: str) -> str:
    """Absolute path of a directory that is safe to replicate; names may contain spaces and letters of any script."""
    if text == "/":
        return check_replicable_path(text)
    first, *names = text.split("/")
    plain = text.isprintable() and "\\" not in text and len(text) <= _MAX_DIRECTORY_CHARS
    if first or not names or not plain or any(name in ("", ".", "..") or name != name.strip() for name in names):
        return msg(
            "format.directory",
            "{text} is not a valid directory path: use a path such as /srv/files, without a trailing '/'",
            text=_quote(text),
        )
    return check_replicable_path(text)


def check_exclusion(text: str) -> str:
    """Relative path, or pattern with the wildcards `*`, `?`, `[...]` and `**`."""
    path = text.removeprefix("./") if is_pattern(text) else text
    if not _RELATIVE_PATH.fullmatch(path) or _DOTS & set(path.split("/")):
        return msg(
            "format.exclusion",
            "{text} is not a valid relative path or pattern: use a value such as 15/main/log or *.pid, without a "
            "leading or trailing '/'",
            text=_quote(text),
        )
    if is_pattern(text) and text.startswith("!"):
        return msg("format.negated_pattern", "{text}: a pattern cannot be negated with '!'", text=_quote(text))
    if is_pattern(text) and re.search(r"\{[^{}]*,[^{}]*\}", text):
        return msg(
            "format.brace_pattern", "{text}: braces are not expanded; list each pattern separately", text=_quote(text)
        )
    if not path.strip("*/"):
        return msg("format.pattern_too_wide", "{text} would exclude every file: name the files", text=_quote(text))
    return ""


def check_persistent_file(text: str) -> str:
    """Absolute path of a file that survives a reboot."""
    if not _PATH.fullmatch(text) or _DOTS & set(text.split("/")):
        return msg(
            "format.plain_path",
            "{text} is not a valid absolute path: use only letters, digits and ._+@- separated by single '/'",
            text=_quote(text),
        )
    return (
        msg("format.volatile_file", t"{text} does not survive a reboot: specify a file on a disk")
        if text.startswith(_VOLATILE_TREES)
        else ""
    )


def check_file_mode(text: str) -> str:
    """Permissions in octal."""
    return (
        ""
        if _MODE.fullmatch(text)
        else msg("format.file_mode", '{text} is not a file mode such as "0640"', text=_quote(text))
    )


def check_byte_rate(text: str) -> str:
    """Bytes per second."""
    return (
        ""
        if parse_rate(text)
        else msg(
            "format.rate", "{text} is not a valid rate, or is too small: use a value such as 200MB/s", text=_quote(text)
        )
    )


def check_share_option(text: str) -> str:
    """One option of exports(5), or one line of smb.conf(5)."""
    if not text or not text.isprintable() or len(text) > 1000 or text[0] in "#;[":
        return msg("format.share_option", "{text} is not a single printable option", text=_quote(text))
    return ""


def check_service_unit(text: str) -> str:
    """Name of a systemd service."""
    if not _UNIT.fullmatch(text) and _UNIT.fullmatch(f"{text}.service"):
        return msg(
            "format.service_suffix",
            "{text} is not a full service name: use {name}.service",
            text=_quote(text),
            name=text,
        )
    if not _UNIT.fullmatch(text):
        return msg(
            "format.service",
            "{text} is not a service name such as nginx.service or postgresql@15-main.service",
            text=_quote(text),
        )
    if text.endswith("@.service"):
        return msg(
            "format.service_template", t"{text} is a template: specify an instance, such as postgresql@15-main.service"
        )
    is_own_service = text.startswith("hasys") and text != MANAGER_UNIT  # No cluster depends on the web manager.
    return msg("format.own_service", "hasys cannot manage itself") if is_own_service else ""


def check_fence_agent(text: str) -> str:
    """Name or absolute path of a fence agent."""
    if _FENCE_AGENT.fullmatch(text) or (text.startswith("/") and not check_absolute_path(text)):
        return ""
    return msg(
        "format.fence_agent",
        "{text} is not a fence agent: use a name such as fence_ipmilan, or an absolute path",
        text=_quote(text),
    )


def check_fence_option(text: str) -> str:
    """Single-line value that is passed to a fence agent."""
    return (
        ""
        if text.isprintable() and len(text) <= 1000
        else msg("format.single_line", "{text} is not a single printable line", text=_quote(text))
    )


def check_network(text: str) -> str:
    """Address range, as in pg_hba.conf."""
    try:
        parsed = ipaddress.ip_network(text, strict=False)
    except ValueError:
        parsed = None
    if parsed is None or "/" not in text:
        return msg("format.network", "{text} is not a network such as 192.0.2.0/24 or fd00::/64", text=_quote(text))
    return (
        ""
        if ipaddress.ip_interface(text).ip == parsed.network_address
        else msg("format.network_host_bits", "{text} is a host address: use {network}", text=text, network=parsed)
    )


def check_postgresql_cluster(text: str) -> str:
    """PostgreSQL cluster as Debian's packages name it, or its data directory."""
    if _POSTGRESQL.fullmatch(text) or (_PATH.fullmatch(text) and not _DOTS & set(text.split("/"))):
        return ""
    return msg(
        "format.postgresql_cluster",
        "{text} is not a PostgreSQL cluster: use a name such as 15/main (see pg_lsclusters), or the data directory",
        text=_quote(text),
    )


def check_cgroup(text: str) -> str:
    """Control group of one program, relative to the root of the hierarchy."""
    error = cgroup_path_validation.path_error(text)
    return msg("format.mismatch", "{text} {error}", text=_quote(text), error=error) if error else ""


def check_signal(text: str) -> str:
    """Signal: SIGTERM, TERM or 15."""
    return (
        ""
        if signal_number(text)
        else msg("format.signal", "{text} is not a signal such as SIGTERM, TERM or 15", text=_quote(text))
    )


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
        return msg(
            "format.user_name",
            "{text!a} is not a valid name: use one line of printable characters, without leading or trailing spaces",
            text=text[:40],
        )
    return (
        msg(
            "format.user_name_too_long",
            "{text}... is too long: a name has at most {maximum} characters",
            text=text[:40],
            maximum=MAX_USER_NAME_CHARS,
        )
        if len(text) > MAX_USER_NAME_CHARS
        else ""
    )


def check_group_name(text: str) -> str:
    """Name of a group, or of a farm instance such as web@n1."""
    return next(filter(None, map(check_label, text.split("@", 1))), "")


def _make_pattern_check(description: str, pattern: str, error: str) -> Callable[[str], str]:
    """Return a check that requires ``pattern``. ``description`` appears in the manifest reference."""
    regex = re.compile(pattern, re.ASCII)

    def check(text: str) -> str:
        return "" if regex.fullmatch(text) else msg("format.mismatch", "{text} {error}", text=_quote(text), error=error)

    check.__doc__ = description
    return check


def check_virtual_mac(text: str) -> str:
    """`auto`, or a unicast MAC address such as `00:00:5e:00:01:33`."""
    if text == virtual_mac.AUTO or virtual_mac.is_unicast_mac(text):
        return ""
    return msg(
        "format.virtual_mac",
        "{text} is not a unicast MAC address: use auto, or an address with colons such as 00:00:5e:00:01:33",
        text=_quote(text),
    )


check_system_user = _make_pattern_check(
    "User name or decimal uid.",
    r"[a-z_][a-z0-9_-]{0,31}\$?|\d{1,10}",
    msg("format.system_user", "is not a valid user name or uid"),
)

FORMAT_CHECKS: Mapping[int, Callable[[str], str]] = {
    rules_pb2.FORMAT_DNS_LABEL: check_label,
    rules_pb2.FORMAT_GROUP: check_group_name,
    rules_pb2.FORMAT_IP_PREFIX: check_ip_prefix,
    rules_pb2.FORMAT_DOMAIN: check_domain,
    rules_pb2.FORMAT_INTERFACE: check_interface,
    rules_pb2.FORMAT_ABSOLUTE_PATH: check_absolute_path,
    rules_pb2.FORMAT_USER: check_system_user,
    rules_pb2.FORMAT_ENV_NAME: _make_pattern_check(
        "Name of an environment variable.",
        r"[A-Za-z_][A-Za-z0-9_]{0,254}",
        msg(
            "format.environment_variable",
            "is not a valid environment variable name: use letters, digits and '_', and do not begin with a digit",
        ),
    ),
    rules_pb2.FORMAT_SIGNAL: check_signal,
    rules_pb2.FORMAT_IP: check_ip_address,
    rules_pb2.FORMAT_DEVICE: _make_pattern_check(
        "Path of a block device.",
        r"/dev(/(?!\.\.?(/|$))[\w.+@:=-]+)+",
        msg("format.device", "is not a device path such as /dev/disk/by-id/..."),
    ),
    rules_pb2.FORMAT_MOUNT_POINT: check_mount_point,
    rules_pb2.FORMAT_DIRECTORY: check_directory,
    rules_pb2.FORMAT_FS_TYPE: _make_pattern_check(
        "Type of a file system.",
        r"[a-z0-9][a-z0-9._-]{0,31}",
        msg("format.file_system_type", "is not a file system type such as ext4 or xfs"),
    ),
    rules_pb2.FORMAT_MOUNT_OPTION: _make_pattern_check(
        "One option of mount(8).",
        r"[\w.+@:=/%-]{1,128}",
        msg(
            "format.mount_option",
            "is not a valid mount option: use one option per item, such as noatime or data=ordered",
        ),
    ),
    rules_pb2.FORMAT_SERVICE_UNIT: check_service_unit,
    rules_pb2.FORMAT_FENCE_AGENT: check_fence_agent,
    rules_pb2.FORMAT_FENCE_OPTION: check_fence_option,
    rules_pb2.FORMAT_DRBD_RESOURCE: _make_pattern_check(
        'Name of a resource of DRBD; to its tools "all" means every one.',
        r"(?!all$)[A-Za-z0-9_][\w.+-]{0,63}",
        msg("format.drbd_resource", "is not a valid DRBD resource name: use the name in drbd.conf, such as r0"),
    ),
    rules_pb2.FORMAT_POSTGRESQL: check_postgresql_cluster,
    rules_pb2.FORMAT_NETWORK: check_network,
    rules_pb2.FORMAT_CGROUP: check_cgroup,
    rules_pb2.FORMAT_BELOW: check_exclusion,
    rules_pb2.FORMAT_RATE: check_byte_rate,
    rules_pb2.FORMAT_FILE: check_persistent_file,
    rules_pb2.FORMAT_MODE: check_file_mode,
    rules_pb2.FORMAT_SHARE: _make_pattern_check(
        "Name of a share of SMB.",
        r"[\w][\w.-]{0,78}\$?",
        msg("format.share_name", "is not a valid share name: use letters, digits, '.', '_' and '-'"),
    ),
    rules_pb2.FORMAT_OCF_AGENT: _make_pattern_check(
        "OCF resource agent, as `ocf:PROVIDER:TYPE`.",
        r"ocf(:\w[\w.+-]{0,127}){2}",
        msg("format.ocf_agent", "is not an OCF agent: use ocf:PROVIDER:TYPE, such as ocf:heartbeat:Filesystem"),
    ),
    rules_pb2.FORMAT_OCF_INSTANCE: _make_pattern_check(
        "Name of an OCF resource instance.",
        r"\w[\w.:-]{0,127}",
        msg("format.ocf_instance", "is not a valid instance name: use at most 128 letters, digits and _.:-"),
    ),
    rules_pb2.FORMAT_NETBIOS_NAME: _make_pattern_check(
        "NetBIOS name of at most 15 characters.",
        r"[A-Za-z0-9][\w-]{0,14}",
        msg(
            "format.netbios_name",
            "is not a valid NetBIOS name: use at most 15 letters, digits, '-' and '_', and begin with a letter "
            "or digit",
        ),
    ),
    rules_pb2.FORMAT_VIRTUAL_MAC: check_virtual_mac,
    rules_pb2.FORMAT_SHARE_OPTION: check_share_option,
    rules_pb2.FORMAT_PERSON: check_user_name,
    rules_pb2.FORMAT_SHA256: _make_pattern_check(
        "SHA-256, as 64 hexadecimal digits.",
        r"[0-9a-f]{64}",
        msg("format.sha256", "is not a SHA-256 digest: use 64 hexadecimal digits (0-9, a-f)"),
    ),
}


def _quote(text: str) -> str:
    return repr(text if len(text) <= 60 else text[:57] + "...")
