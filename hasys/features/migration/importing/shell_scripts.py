"""List the commands of a shell script without running it, and recognize those that start services.

This is not a complete shell parser. Whatever it does not understand is a command that no caller recognizes, so the
script is then kept as it is instead of being replaced by resources.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hasys.api.schema import string_formats

_TOKEN = re.compile(
    r"""(?P<comment>\#[^\n]*)
      | (?P<redirect>[0-9&]?(?:>>?|<<?-?)&?)
      | (?P<separator>&&|\|\||;;|[;|&()\n])
      | (?P<word>\[\[(?:\s[^\n\]]{0,500}\]\])|(?:'[^']*'|"(?:[^"\\]|\\.)*"|`[^`]*`|\$\([^()]*\)|\\.|[^\s;|&()<>])+)""",
    re.VERBOSE | re.DOTALL,
)
_PIECE = re.compile(r"""'([^']*)'|\\(.)|\$\{(\w+)\}|\$(\w+)|(")|(.)""", re.DOTALL)
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL | re.ASCII)
_OPENING, _CLOSING = ("then", "do", "{"), ("fi", "done", "}", "esac")
_PREFIXES = ("if", "while", "until", "else", "!", "export", "sudo", "exec")
_WITHOUT_EFFECT = ("", "echo", "printf", "logger", "exit", "unset", "set", "true", ":", "[", "[[", "test", "date")
_HARMLESS_SUBSTITUTION = re.compile(r"(?:\$\(|`)(?:date|basename|dirname|hostname|uname)\b[^`();|&]*[)`]")
_SUBSTITUTION = re.compile(r"\$\(\s*([^\s)]*)|`\s*([^\s`]*)[^`]*`?")
_MAX_WORD_CHARS = 4096


@dataclass(frozen=True, slots=True)
class ShellCommand:
    """A simple command. ``words`` is empty for an assignment, and keeps the ``$`` of an unknown variable."""

    line: int
    words: tuple[str, ...]
    is_conditional: bool
    """Whether the command is in a branch, a loop or a function, or follows ``&&`` or ``||``."""
    writes_file: bool = False
    """Whether the output goes to a file other than a log."""
    substituted_programs: frozenset[str] = frozenset()
    """The programs that run in ``$(...)`` or backquotes, without those that only print something."""

    @property
    def has_hidden_effect(self) -> bool:
        """Whether the command can have an effect that its words do not show."""
        return self.writes_file or bool(self.substituted_programs)

    @property
    def program(self) -> str:
        """The name of the program, without its directory."""
        first = self.words[0] if self.words else ""
        return "[[" if first.startswith("[[") else first.rpartition("/")[2]

    @property
    def operands(self) -> list[str]:
        """The arguments that are not options."""
        return [word for word in self.words[1:] if not word.startswith("-")]

    @property
    def has_effect(self) -> bool:
        """Whether the command does more than test, log or set a variable."""
        return self.has_hidden_effect or self.program not in _WITHOUT_EFFECT


def parse_commands(text: str, variables: Mapping[str, str]) -> list[ShellCommand]:
    """Return the commands of a script. The ``variables`` and those that the script sets to constants are expanded."""
    known, commands, depth = dict(variables), [], 0
    for line, raw_words, is_chained, writes_file in _split_commands(text):
        while raw_words and raw_words[0] in (*_OPENING, *_CLOSING, *_PREFIXES, "elif"):
            keyword = raw_words.pop(0)
            depth = max(0, depth + (keyword in _OPENING) - (keyword in (*_CLOSING, "elif")))
        is_conditional = bool(depth) or is_chained
        depth += raw_words[:1] == ["case"]
        substituted = frozenset(
            match[1] or match[2] or ""
            for word in raw_words
            for match in _SUBSTITUTION.finditer(_HARMLESS_SUBSTITUTION.sub("", word))
        )
        while raw_words and (assignment := _ASSIGNMENT.fullmatch(raw_words[0])):
            value = _expand(assignment[2], known)
            if is_conditional or re.search("[$`]", value):
                known.pop(assignment[1], None)
            else:
                known[assignment[1]] = value
            raw_words.pop(0)
        if raw_words or substituted or writes_file:
            words = tuple(_expand(word, known) for word in raw_words)
            commands.append(ShellCommand(line, words, is_conditional, writes_file, substituted))
    return commands


def _split_commands(text: str) -> Iterator[tuple[int, list[str], bool, bool]]:
    """Yield each command's line and words, whether it follows ``&&`` or ``||``, and whether it writes a file."""
    words: list[str] = []
    line, first_line, position, redirect, is_chained, writes_file = 1, 1, 0, "", False, False
    for token in _TOKEN.finditer(text + "\n"):
        line += text.count("\n", position, token.start())
        position = token.start()
        if token["separator"]:
            if words or writes_file:
                yield first_line, words, is_chained, writes_file
            is_chained = token[0] in ("&&", "||") or (is_chained and (not words or token[0] == "|"))
            words, redirect, writes_file = [], "", False
        elif token["redirect"]:
            redirect = token[0]
        elif token["word"] and redirect:
            is_log = redirect.endswith("&") or token[0] == "/dev/null" or "log" in token[0].lower()
            writes_file |= (">" in redirect and not is_log) or "<<" in redirect
            redirect = ""
        elif token["word"] and (word := token[0].replace("\\\n", "")):
            first_line = first_line if words else line
            words.append(word)


def _expand(word: str, variables: Mapping[str, str]) -> str:
    pieces, is_in_quotes, length = [], False, 0
    for match in _PIECE.finditer(word):
        if match[5]:
            is_in_quotes = not is_in_quotes
            continue
        if name := match[3] or match[4]:
            piece = variables.get(name, match[0])
        else:
            piece = match[0] if is_in_quotes and match[1] is not None else match[1] or match[2] or match[6] or ""
        if (length := length + len(piece)) > _MAX_WORD_CHARS:
            return "$"
        pieces.append(piece)
    return "".join(pieces)


def to_unit_name(service: str) -> str:
    """Return the full name of a systemd service, or "" if the text cannot name one."""
    is_other_type = service.rpartition(".")[2] in ("socket", "target", "timer", "mount", "path", "slice")
    unit = service if service.endswith(".service") else f"{service}.service"
    return "" if is_other_type or string_formats.check_service_unit(unit) else unit


def units_of(command: ShellCommand, action: str) -> list[str]:
    """Return the systemd services on which the command performs ``start`` or ``stop``, or none if one is unknown."""
    actions, operands = (action, "restart") if action == "start" else (action,), command.operands
    names = []
    if command.program == "systemctl" and operands and operands[0] in actions:
        names = operands[1:] if set(command.words[1:]) - set(operands) <= {"-q", "--quiet"} else []
    elif command.program == "service" and len(operands) == 2 and operands[1] in actions:
        names = operands[:1]
    units = [to_unit_name(name) for name in names]
    return units if all(units) else []


def find_equivalent_units(start: Iterable[ShellCommand], stop: Iterable[ShellCommand]) -> list[str] | None:
    """Return the services in start order if the two scripts do nothing but start and stop those, otherwise None."""
    units: list[str] = []
    for command in (command for command in start if command.has_effect):
        if command.is_conditional or command.has_hidden_effect or not (started := units_of(command, "start")):
            return None
        units += started
    for command in (command for command in stop if command.has_effect):
        stopped = units_of(command, "stop")
        if command.has_hidden_effect or not stopped or not set(stopped) <= set(units):
            return None
    return list(dict.fromkeys(units))


def find_external_cgroups(commands: Sequence[ShellCommand]) -> list[str]:
    """Return the control groups of the services and virtual machines that the commands start, for ``spec.runsIn``."""
    cgroups = []
    for command in commands:
        cgroups += [f"system.slice/{'*/' if '@' in unit else ''}{unit}" for unit in units_of(command, "start")]
        guest = command.operands[-1] if (command.program, command.operands[:-1]) == ("virsh", ["start"]) else ""
        if re.fullmatch(r"[A-Za-z0-9_-]{1,40}", guest):
            # A * for the number of the guest would also match every guest whose name ends in this one.
            machines = (f"qemu-{'?' * digits}-{guest}".replace("-", r"\x2d") for digits in range(1, 6))
            cgroups += [f"machine.slice/machine-{machine}.scope" for machine in machines]
    return [cgroup for cgroup in dict.fromkeys(cgroups) if not string_formats.check_cgroup(cgroup)][:16]
