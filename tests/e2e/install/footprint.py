"""Capture the state of a machine in order to detect anything that an uninstalled program left behind."""

from tests.e2e.install.bare_machine import BareMachine

_IGNORED_PATHS = (
    "/dev", "/proc", "/run/systemd", "/run/user", "/run/log", "/run/dpkg", "/srv", "/sys", "/root", "/tmp", "/var/tmp",
    "/var/backups", "/var/cache", "/var/lib/apt", "/var/lib/dpkg", "/var/lib/logrotate", "/var/lib/systemd", "/var/log",
    "/etc/ld.so.cache", "'*/python*'",
)  # fmt: skip
"""Paths that the system itself writes to (often at midnight), home directories, and Python.

Debian keeps Python after hasys is removed as long as another package could use it.
"""
_LIST_PACKAGED_FILES = "cat /var/lib/dpkg/info/*.list | sed -E 's,^/(bin|sbin|lib|lib64)/,/usr&,' | sort -u"
"""A command that lists the files that belong to installed packages."""
_STATE_COMMANDS = {
    "file": "find / \\( "
    + " -o ".join(f"-path {directory}" for directory in _IGNORED_PATHS)
    + f" -o -name __pycache__ \\) -prune -o -print | sort | comm -23 - <({_LIST_PACKAGED_FILES})",
    "setting": "find /etc -type f -not -name ld.so.cache -not -path '*python3*' | sort"
    + f" | comm -23 - <({_LIST_PACKAGED_FILES}) | xargs -d '\\n' md5sum",
    "log or state": "find /var /run /tmp -name '*hasys*' -not -path '/var/lib/dpkg/*' -not -path '/var/cache/*'",
    "unit": "systemctl list-unit-files --no-legend --plain | cut -d' ' -f1,2; systemctl --failed --no-legend --plain",
    "loaded unit": "systemctl list-units --all --no-legend --plain 'hasys*'",
    "user or group": "getent passwd; getent group",
    "rule of nftables": "! command -v nft >/dev/null || nft list ruleset",
    "control group": "find /sys/fs/cgroup -type d -name '*hasys*'",
    "address": "ip -o address show scope global | awk '{print $2, $4}'",
    "process": "ps -eo args= | grep '[h]asys' || true",
    "package": "dpkg-query -W -f '${Package} ${db:Status-Abbrev}\\n' 'hasys*' 2>/dev/null || true",
}


def capture_state(machine: BareMachine) -> set[str]:
    """Return the comparable state of a machine, one line per item."""
    return {
        f"{kind}: {line}"
        for kind, command in _STATE_COMMANDS.items()
        for line in machine.run(command).output.splitlines()
        if line
    }
