"""The texts of the files that tie a group's jobs to its gate. Later versions must recognize them."""

import re
import shlex
from collections.abc import Iterable

from hasys.comparison.units import Unit
from hasys.model import scheduled_jobs as names

_CLIENT = """\
import socket, sys
gate = socket.socket(socket.AF_UNIX)
try:
    gate.connect(sys.argv[1])
    sys.exit(gate.recv(1) != b"1")
except (ConnectionError, FileNotFoundError):
    sys.exit(1)"""
_RESTORE = r"""
# After the removal of hasys, this script gives the jobs back to this server. Run it on one server only: the one that
# has the current data and runs the application. It can be repeated.
set -eu
export LC_ALL=C
units=/etc/systemd/system
if [ $# != 0 ] || [ "$(id -u)" != 0 ]; then
    echo "usage: $0 (as root, on the one server that runs the application)" >&2
    exit 2
fi
if ls $units/hasys-*-agent.service >/dev/null 2>&1; then
    echo "hasys is installed on this server; run 'hasys unprotect $group' instead" >&2
    exit 1
fi
rm -f "/etc/cron.d/hasys-jobs-$group"
for file in /etc/crontab /etc/cron.d/* /var/spool/cron/* /var/spool/cron/*tabs/*; do
    if grep -qs "$home/gate" "$file"; then
        sed -Ei "s,$home/gate *\|\| *exit( 0)? *; *,," "$file"
        echo "restored $file"
    fi
done
for moved in "$home"/cron.*/* "$home"/logrotate.d/*; do
    file=/etc${moved#"$home"}
    stand_in=${file%/*}/hasys-gated-${file##*/}
    [ ! -e "$stand_in" ] || file=$stand_in
    if grep -qsxF "# hasys moved this file to $moved" "$file"; then
        mv "$moved" "$file"
        echo "restored $file"
    fi
done
for record in "$records"/*:*; do
    [ -e "$record" ] || continue
    file=/etc/$(basename "$record" | tr : /)
    stand_in=${file%/*}/hasys-gated-${file##*/}
    if grep -qs "${home%/*}/" "$stand_in"; then
        continue # Another group has it.
    elif [ "$(cut -d ' ' -f 2 "$record")  $file" = "$(sha256sum "$file" 2>&1)" ] && [ -e "$stand_in" ]; then
        mv "$stand_in" "$file"
    elif [ -e "$stand_in" ]; then # The package's file has changed since the copy was made.
        [ ! -e "$file" ] || chmod --reference="$stand_in" "$file"
        mv "$stand_in" "$home/${record##*/}.old"
    elif [ -e "$file" ]; then
        chmod "$(cut -d ' ' -f 1 "$record")" "$file"
    fi
    line="taboopat + ${file##*/} #gated-by-hasys"
    if [ "${file%/*}" = /etc/logrotate.d ] && grep -qsxF "$line" /etc/logrotate.conf; then
        sed -i --follow-symlinks "/^$line\$/d" /etc/logrotate.conf
    fi
    rm -f "$records/.${record##*/}.copy" "$record"
done
drop_ins=$(grep -ls "for the jobs of group $group\. " $units/*.d/zzz-hasys-jobs.conf) || :
rm -f "$units/hasys-jobs-$group-logrotate.timer" "$units/hasys-jobs-$group-logrotate.service"
timers=
for file in $drop_ins; do
    unit=$(basename "${file%.d/*}")
    case $unit in hasys-jobs-*) ;; *.timer)
        timers="$timers $unit"
        [ ! -e "$home/$unit.boot" ] || systemctl enable --no-reload "$(systemctl show -p Unit --value "$unit")"
    esac
    rm -f "/run/systemd/system/$unit.d/zzzz-hasys-jobs.conf" "$file"
    rmdir --ignore-fail-on-non-empty "${file%/*}"
done
systemctl daemon-reload
for unit in $timers; do
    systemctl start "$unit" && echo "restored $unit"
done
rm -f "$home/gate" "$home/epoch" "$home/logrotate.conf" "$home"/*.timer.boot "$home/restore"
rmdir "$home"/cron.* "$home/logrotate.d" "$home" "$records" "${home%/*}" 2>/dev/null || :
"""
_TABOO_MARK = "#gated-by-hasys"
"""To logrotate, this is a further pattern, which matches no file."""
_TABOO = re.compile(rf"(?m)^taboopat \+ \S+ {_TABOO_MARK}\r?(?:\n|\Z)")
_RULES_INCLUDED = re.compile(r"(?m)^[ \t]*include\s+/etc/logrotate\.d")
ALLOW_MANUAL_START = "# Made by hasys: this node is the Active.\n[Unit]\nRefuseManualStart=no\n"


def owner_mark(group: str) -> str:
    """Return how the files of a group's jobs begin, whichever release has written them."""
    return f"# Made by hasys for the jobs of group {group}. "


def header(group: str) -> str:
    return f"{owner_mark(group)}See 'hasys help own-program'.\n"


def gate_program(group: str, python: str) -> str:
    """Return the client of the gate. In standalone mode, the link leads to a directory and there is no gate."""
    socket = f"{names.RUN_DIR}/{group}/{names.SOCKET_NAME}"
    return (
        f"#!/bin/sh\n{header(group)}# The exit status is 0 only on the node that runs the group.\n"
        f"[ -d {names.open_link(group)} ] && exit 0\n[ -S {socket} ] || exit 1\n"
        f"exec {shlex.quote(python)} -I -S -c '{_CLIENT}' {socket}\n"
    )


def restore_program(group: str) -> str:
    """Return a script that releases the jobs. It must work without hasys, and without Python."""
    variables = f"group={group} home={names.CONFIG_DIR}/{group} records={names.CONFFILE_DIR}"
    return f"#!/bin/sh\n{header(group)}{variables}{_RESTORE}"


def placeholder(group: str, path: str) -> str:
    """Return the text that stands in for a moved file, so that a package upgrade does not install it again."""
    return f"#!/bin/sh\n# hasys moved this file to {names.moved_path(group, path)}\n{header(group)}"


def is_calendar_only(timer: Unit) -> bool:
    return "OnCalendar" in timer.settings and not any(re.fullmatch("On.*Sec", key) for key in timer.settings)


def timer_drop_in(group: str, timer: Unit) -> str:
    """Return the drop-in with which a timer starts only behind an open gate, and stops with the group's slice."""
    slice_name = names.slice_name(group)
    # Without a stamp, some versions of systemd make up for every run since the timer's previous start.
    stamp = "[Timer]\nPersistent=true\n" if is_calendar_only(timer) else ""
    return (
        f"{header(group)}[Unit]\nConditionPathExists={names.open_link(group)}\n"
        f"Requires={slice_name}\nAfter={slice_name}\n{stamp}"
    )


def starts_services(service: Unit) -> bool:
    """Return whether a start pulls in other services, which systemd starts even if the condition fails."""
    return any(name.endswith((".service", ".socket")) for name in service.words("Requires", "Wants", "BindsTo"))


def service_drop_in(group: str, service: Unit) -> str:
    """Return the drop-in of a timer's service. Unlike the condition, ExecCondition also applies to ``Restart=``."""
    link, refusal = names.open_link(group), "RefuseManualStart=yes\n" if starts_services(service) else ""
    return (
        f"{header(group)}[Unit]\nConditionPathExists={link}\n{refusal}"
        f"[Service]\nSlice={names.slice_name(group)}\nExecCondition=+/usr/bin/test -e {link}\n"
        f"Environment={names.GROUP_VARIABLE}={group}\n"
    )


def rotation_state(group: str) -> str:
    return f"/var/lib/logrotate/{names.GENERATED_PREFIX}{group}.status"


def with_taboos(machine_config: str, files: Iterable[str]) -> str:
    """Return the text of /etc/logrotate.conf with which logrotate skips these files in /etc/logrotate.d.

    The lines directly precede the directory's ``include``, because an earlier ``tabooext`` may clear the list.
    """
    text = _TABOO.sub("", machine_config)
    position = match.start() if (match := _RULES_INCLUDED.search(text)) else 0
    return text[:position] + "".join(f"taboopat + {name} {_TABOO_MARK}\n" for name in sorted(files)) + text[position:]


def rotation_config(group: str, machine_config: str) -> str:
    """Return a configuration with the defaults that applied to the rules in /etc/logrotate.d."""
    defaults = _RULES_INCLUDED.split(with_taboos(machine_config, ()))[0]
    defaults = re.sub(r"(?ms)^[ \t]*[\"'/].*?^[ \t]*\}|(^[ \t]*[\"'/].*)", r"\1", defaults)
    defaults = re.sub(r"(?m)^[ \t]*(?:#|include\s).*\n", "", defaults)
    return f"{header(group)}{defaults}\ninclude {names.moved_path(group, names.LOGROTATE_DIR)}\n"


def rotation_timer(group: str) -> str:
    return f"{header(group)}[Unit]\nDescription=Log rotation of group {group}\n[Timer]\nOnCalendar=daily\n"


def rotation_service(group: str) -> str:
    config = names.moved_path(group, "/etc/logrotate.conf")
    return (
        f"{header(group)}[Unit]\nDescription=Log rotation of group {group}\n[Service]\nType=oneshot\nNice=19\n"
        f"ExecStart=/usr/sbin/logrotate --state {rotation_state(group)} {config}\n"
    )
