"""The paths that must not be replicated, each with the reason.

A replicated directory gets the files of another server, and is read-only on a Standby. That is safe for any directory
except those that the machine itself or hasys depends on.
"""

from fnmatch import fnmatchcase
from typing import NamedTuple

from hasys.model.coded_messages import msg


class _Category(NamedTuple):
    """Paths that are protected for the same reason."""

    reason: str
    paths: str
    """The paths, separated by white space."""


_PROTECTED_TREES = (
    _Category(
        msg("protected_path.volatile", "its contents do not survive a reboot"),
        "/proc /sys /dev /run /var/run /var/lock",
    ),
    _Category(
        msg("protected_path.hasys", "hasys keeps its own files there"),
        "/etc/hasys /usr/lib/hasys /var/lib/hasys /var/lib/hasys-witness /root/.config/hasys",
    ),
    _Category(
        msg("protected_path.system_software", "it holds the programs and libraries of the operating system"),
        """/bin /sbin /lib /lib32 /lib64 /libx32 /usr/bin /usr/sbin /usr/lib /usr/lib32 /usr/lib64 /usr/libx32
        /usr/libexec /usr/include""",
    ),
    _Category(
        msg("protected_path.boot", "the machine needs its own version to boot"),
        """/boot /efi /etc/systemd /etc/init.d /etc/rc.d /etc/rc0.d /etc/rc1.d /etc/rc2.d /etc/rc3.d /etc/rc4.d
        /etc/rc5.d /etc/rc6.d /etc/rcS.d /etc/udev /etc/dbus-1 /etc/grub.d /etc/kernel /etc/initramfs-tools
        /etc/dracut.conf.d /etc/modprobe.d /etc/modules-load.d /etc/sysctl.d /etc/tmpfiles.d /etc/ld.so.conf.d
        /etc/selinux /etc/apparmor.d /etc/lvm /etc/mdadm /etc/multipath /etc/drbd.d /etc/default
        /etc/sysconfig""",
    ),
    _Category(
        msg("protected_path.identity", "it holds the identity or the network settings of one machine"),
        """/etc/ssh /etc/ssl/private /etc/ssl/certs /etc/pki/ca-trust /etc/network /etc/netplan /etc/NetworkManager
        /etc/iscsi /etc/nvme /etc/cloud /var/lib/cloud /var/lib/dbus /var/lib/systemd /var/lib/NetworkManager
        /var/log/journal""",
    ),
    _Category(
        msg("protected_path.login", "administrators need it to log in to each machine"),
        "/etc/pam.d /etc/security /etc/sudoers.d /etc/sssd /root/.ssh",
    ),
    _Category(
        msg("protected_path.packages", "it records the packages of one machine"),
        """/etc/apt /etc/dpkg /etc/alternatives /etc/dnf /etc/yum.repos.d /var/lib/apt /var/lib/dpkg /var/lib/ucf
        /var/lib/rpm /var/lib/dnf /var/cache/debconf""",
    ),
)
"""These directories are protected together with everything in them, and with every directory that contains them."""

_SHARED_DIRECTORIES = frozenset({
    "/", "/etc", "/usr", "/usr/share", "/usr/local", "/usr/local/bin", "/usr/local/sbin", "/usr/local/lib", "/var",
    "/var/lib", "/var/log", "/var/cache", "/var/tmp", "/tmp", "/root",  # noqa: S108
})  # fmt: skip
"""Every program of the machine uses these directories. Their subdirectories can be replicated."""

_APPLICATION_TREES = ("/usr/lib/cgi-bin",)
"""These directories lie in a protected tree, but belong to an application."""

_PROTECTED_PREFIXES = tuple(f"{tree}/" for category in _PROTECTED_TREES for tree in category.paths.split())

_MACHINE_FILES = """/boot /etc/hasys /usr/lib/hasys /var/lib/hasys /var/lib/hasys-witness /root/.config/hasys
    /etc/hostname /etc/machine-id /etc/fstab /etc/crypttab /etc/passwd /etc/shadow /etc/group /etc/gshadow
    /etc/ssh/ssh_host_* /etc/network /etc/netplan /etc/NetworkManager /etc/sysconfig/network-scripts
    /etc/iscsi/initiatorname.iscsi /var/lib/dpkg /var/lib/rpm"""
"""Patterns for the files, and directories of files, that must differ between machines."""


def check_replicable_file(path: str) -> str:
    """Return why the file at a normalized absolute path must not be replicated, or an empty string if it is safe."""
    if any(fnmatchcase(f"{path}/", f"{pattern}/*") for pattern in _MACHINE_FILES.split()):
        return msg("protected_path.machine_file", t"{path} cannot be replicated: each machine needs its own")
    return ""


def is_within(path: str, directory: str) -> bool:
    """Return whether a normalized absolute path is the directory or lies below it."""
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def is_in_protected_tree(path: str) -> bool:
    """Return whether nothing at or below a path may be replicated. This is fast enough for every file of a search."""
    return f"{path}/".startswith(_PROTECTED_PREFIXES) and not any(is_within(path, tree) for tree in _APPLICATION_TREES)


def check_replicable_path(path: str) -> str:
    """Return why a normalized absolute path must not be replicated, or an empty string if it is safe.

    Only the text of the path is examined, so the caller resolves symbolic links.
    """
    if path in _SHARED_DIRECTORIES:
        return msg(
            "protected_path.shared",
            t"{path} cannot be replicated as a whole, because the whole machine uses it; specify the subdirectory "
            t"of your service",
        )
    if any(is_within(path, tree) for tree in _APPLICATION_TREES):
        return ""
    for reason, trees in _PROTECTED_TREES:
        for tree in trees.split():
            if is_within(path, tree):
                return msg("protected_path.inside", t"{path} cannot be replicated: {reason}")
            if is_within(tree, path):
                return msg(
                    "protected_path.contains",
                    "{path} cannot be replicated, because it contains {protected}: {reason}; specify a subdirectory",
                    path=path,
                    protected=tree,
                    reason=reason,
                )
    return ""
