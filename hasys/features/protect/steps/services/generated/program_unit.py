"""Derive a unit from a running program."""

import grp
import os
import pwd
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress

from hasys.comparison.requirements import THROUGH_SHELL
from hasys.features.protect.steps.services.generated.restart_loops import MAX_PAUSE_SECONDS, find_pause
from hasys.features.protect.steps.services.generated.running_programs import CRON_UNITS, RC_LOCAL_UNIT, Program
from hasys.features.protect.steps.services.generated.start_lines import Expansion
from hasys.features.protect.steps.services.generated.unit_files import (
    HEADER,
    GeneratedUnit,
    Origin,
    environment_file,
    quote_argument,
)
from hasys.features.protect.steps.services.path_selection import is_within
from hasys.linux import procfs, selinux
from hasys.model.coded_messages import concat, msg, verbatim
from hasys.model.errors import Refused
from hasys.model.service_protection import Findings
from hasys.util import systemd
from hasys.util.files import read_or_empty

_SESSION_VARIABLE = re.compile(
    r"_|(OLD)?PWD|SHLVL|TERM|TERMCAP|STY|WINDOW|TMUX(_PANE)?|DISPLAY|XAUTHORITY|MAIL|LS_COLORS|PS1|COLUMNS|LINES|MOTD_SHOWN"
    r"|SSH_(CLIENT|CONNECTION|TTY|AUTH_SOCK|AGENT_PID)|(SUDO|XDG_SESSION|DBUS_SESSION|SYSTEMD|MEMORY_PRESSURE)_\w+"
    r"|XDG_RUNTIME_DIR|INVOCATION_ID|JOURNAL_STREAM|NOTIFY_SOCKET|container"
)
_SECRET = re.compile(r"pass|pwd|secret|token|key|auth|credential|://[^/]*@", re.IGNORECASE)
_LIMITS = {
    "open files": "NOFILE", "processes": "NPROC", "locked memory": "MEMLOCK", "stack size": "STACK",
    "core file size": "CORE", "address space": "AS", "data size": "DATA", "file size": "FSIZE", "cpu time": "CPU",
    "msgqueue size": "MSGQUEUE", "realtime priority": "RTPRIO",
}  # fmt: skip


def derive(unit: str, program: Program, starts: Sequence[Expansion]) -> GeneratedUnit:
    """Return the unit of a program that the lines ``starts`` start. Raises :class:`Refused` with a draft."""
    arguments, secrets = _hide_secrets(program.argv[1:])
    command = program.find_command()
    if reason := next(_find_obstacles(program, starts), ""):
        words = [quote_argument(command), *arguments] if command else [quote_argument(program.executable), "ARGUMENTS"]
        summary = msg(
            "generated.cannot_derive",
            "no unit can be derived for process {pid}: {reason}. Nothing was changed. Complete the following unit, "
            "save it as {path}, let it start the program in place of the old command, and run 'hasys protect {unit}'",
            pid=program.pid,
            reason=reason,
            path=systemd.UNIT_DIR / unit,
            unit=unit,
        )
        draft = _render(unit, program, words, "-").encode(errors="replace").decode()
        raise Refused(concat(summary, "\n", verbatim(indent(draft))))
    warnings = (
        msg(
            "generated.script_bypassed",
            "{unit} starts the program directly; add anything else that {path} does to the unit as ExecStartPre",
            unit=unit,
            path=start.scripts[0],
        )
        for start in starts
        if start.scripts
    )
    too_rare = msg(
        "generated.long_pause",
        t"the loop of {unit} sleeps for over an hour, but hasys would repeat it hourly; replace the loop with a cron "
        t"job, or add --skip {unit}",
    )
    obstacles = (too_rare,) if (find_pause(program) or 0) > MAX_PAUSE_SECONDS else ()
    note = msg(
        "generated.program_note",
        "Process {pid} is stopped. Its environment is kept in {path}, which only root can read. Its output goes to "
        "'journalctl -u {unit}'.",
        pid=program.pid,
        path=environment_file(unit),
        unit=unit,
    )
    return GeneratedUnit(
        unit=unit,
        text=HEADER + _render(unit, program, [quote_argument(command), *arguments]),
        origin=Origin(
            tuple(start.line for start in starts), process=(program.pid, procfs.started_at(program.pid) or 0)
        ),
        findings=Findings(obstacles, tuple(warnings)),
        notes=(note,),
        environment=select_environment(program) | secrets,
        programs=(command,),
    )


def read_command(unit: str, text: str) -> tuple[tuple[str, ...], str]:
    """Return the command line and the working directory in the text of an installed unit."""
    settings = dict(re.findall(r"^(\w+)=(.*)", text.replace("%%", "%"), re.MULTILINE))
    hidden = re.findall(r'^(ARGUMENT_\d+)="(.*)"$', os.fsdecode(read_or_empty(environment_file(unit))), re.MULTILINE)
    values = {f"${{{name}}}": re.sub(r"\\(.)", r"\1", value) for name, value in hidden}
    words = shlex.split(settings["ExecStart"].rstrip("\\"))
    argv = tuple(values.get(word, word.replace("$$", "$")) for word in words)
    if argv[:2] == ("/bin/sh", "-c"):  # A shell is never the program itself.
        argv = argv[len(THROUGH_SHELL) :]
    return argv, settings.get("WorkingDirectory", "/")


def indent(text: str) -> str:
    return "\n".join(f"  {line}" for line in text.splitlines() if line)


def select_environment(program: Program) -> dict[str, str]:
    """Return the variables that do not describe the session in which the program was started."""
    return {
        name: value
        for name, value in program.environment.items()
        if name.isascii() and name.isidentifier() and not _SESSION_VARIABLE.fullmatch(name)
    }


def _hide_secrets(arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the words of ``ExecStart=``, with a variable in place of each possible secret, and those variables."""
    words, secrets = [], {}
    for number, (previous, word) in enumerate(zip(("", *arguments), arguments, strict=False), 1):
        follows_option = previous.startswith("-") and "=" not in previous and _SECRET.search(previous)
        if (follows_option and not word.startswith("--")) or (_SECRET.search(word) and re.search("[=@]", word)):
            secrets[f"ARGUMENT_{number}"] = word
            words.append(f"${{ARGUMENT_{number}}}")
        else:
            words.append(quote_argument(word))
    return words, secrets


def _find_obstacles(program: Program, starts: Sequence[Expansion]) -> Iterator[str]:
    proc = f"/proc/{program.pid}"
    if not program.find_command():
        yield msg("generated.title_changed", "its command line no longer shows how it was started")
    # The kernel gives these files to root once a process changes its user.
    if program.uid and os.stat(f"{proc}/environ").st_uid != program.uid and not int(program.status["CapEff"], 16):
        yield msg("generated.user_changed", "it has changed its user since its start")
    is_isolated = not os.path.samefile(f"{proc}/root", "/") or not os.path.samefile(
        f"{proc}/ns/net", "/proc/self/ns/net"
    )
    if is_isolated:
        yield msg("generated.isolated", "it has its own root directory or network")
    if os.path.isfile(f"{proc}/fd/0"):
        yield msg("generated.reads_input", "it reads a file as its standard input")
    if not _is_plain_directory(program.directory) or not os.path.isdir(program.directory):
        yield msg("generated.bad_directory", "its working directory was deleted, or has an unusual name")
    if re.search("[\udc80-\udcff]", "".join((*program.argv, *select_environment(program).values()))):
        yield msg("generated.not_utf8", "its arguments or its environment are not valid UTF-8")
    if not starts and program.cgroup in (RC_LOCAL_UNIT, *CRON_UNITS):
        yield msg("generated.line_not_found", "{unit} started it, but the line was not found", unit=program.cgroup)
    yield from check_lines(starts)


def check_lines(starts: Sequence[Expansion]) -> Iterator[str]:
    """Yield the reasons why hasys cannot disable these lines."""
    for line in (start.line for start in starts):
        if line.is_periodic:
            yield msg("generated.periodic_line", t"the job at {line.location} would start it again")
        elif not line.does_one_thing:
            yield msg("generated.mixed_line", t"its start line at {line.location} also does other things")


def _is_plain_directory(path: str) -> bool:
    return path.isprintable() and "\\" not in path and path == path.strip()


def _needs_shell(command: str) -> bool:
    """Return whether SELinux may keep systemd from executing a program, which a shell that it starts can execute.

    Red Hat's policy lets systemd start shells, the programs of confined services, and files of the types bin_t and
    usr_t (init.te and corecommands.if). Elsewhere than in the system's directories, the present label proves nothing:
    systemd must also read each link, and a replicated file gets the label of its directory.
    """
    if not (command and selinux.mode()):
        return False
    file = os.path.realpath(command)
    file_type = selinux.type_of(selinux.label_of(file))
    is_in_system = all(is_within(path, ("/bin", "/sbin", "/usr", "/opt")) for path in (command, file))
    return not (is_in_system and (file_type in ("bin_t", "usr_t") or file_type.endswith("_exec_t")))


def _render(unit: str, program: Program, words: Sequence[str], optional: str = "") -> str:
    directory = program.directory.replace("%", "%%") if _is_plain_directory(program.directory) else "/"
    shell = THROUGH_SHELL if _needs_shell(program.find_command()) else ()
    settings = (
        f"Type={'forking' if program.has_detached else 'simple'}",
        *_account_settings(program),
        f"WorkingDirectory={directory}",
        f"EnvironmentFile={optional}{environment_file(unit)}",
        f"ExecStart={' '.join((*map(quote_argument, shell), *words))}",
        *([f"SyslogIdentifier={unit.removesuffix('.service')}"] if shell else []),
        *(("Restart=always", f"RestartSec={pause}") if (pause := find_pause(program)) else ()),
        f"UMask={program.status.get('Umask', '0022')}",
        *([f"Nice={nice}"] if (nice := os.getpriority(os.PRIO_PROCESS, program.pid)) else []),
        *_limit_settings(program.pid),
        "TasksMax=infinity",
    )
    head = (
        "[Unit]",
        f"Description={unit.removesuffix('.service')}",
        "After=network.target",
        *(["StartLimitIntervalSec=0"] if pause else []),
        "",
        "[Service]",
    )
    return "\n".join((*head, *settings, "", "[Install]", "WantedBy=multi-user.target", ""))


def _account_settings(program: Program) -> Iterator[str]:
    user, gid = str(program.uid), int(program.status["Gid"].split()[0])
    with suppress(KeyError):
        user = pwd.getpwuid(program.uid).pw_name
    yield f"User={user}"
    yield f"Group={_group_name(gid)}"
    if others := sorted(set(map(int, program.status["Groups"].split())) - set(os.getgrouplist(user, gid))):
        yield f"SupplementaryGroups={' '.join(map(_group_name, others))}"


def _group_name(gid: int) -> str:
    try:
        return grp.getgrgid(gid).gr_name
    except KeyError:
        return str(gid)


def _limit_settings(pid: int) -> Iterator[str]:
    """Yield the limits that a service would not inherit from systemd anyway."""
    defaults = _read_limits(1)
    for name, value in _read_limits(pid).items():
        if name in _LIMITS and (value != defaults.get(name) or _LIMITS[name] == "NOFILE"):
            yield f"Limit{_LIMITS[name]}={value}"


def _read_limits(pid: int) -> dict[str, str]:
    rows = re.findall(r"^Max (\w+(?: \w+)*)  +(\w+) +(\w+)", procfs.read_value(f"/proc/{pid}/limits"), re.MULTILINE)
    return {name: f"{soft}:{hard}".replace("unlimited", "infinity") for name, soft, hard in rows}
