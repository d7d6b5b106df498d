"""Extract the configuration from a shell script or a copied terminal session. Every line keeps its number.

Nothing is run or expanded. A script is refused if only running it would tell which configuration it leaves.
"""

import itertools
import re
from collections.abc import Iterator

from hasys.features.migration.importing.pacemaker.crm_syntax import KEYWORDS, has_statement
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_PROMPT = re.compile(r"^(?:\[[^]\n]{1,200}\]|[\w.@-]{1,200}(?::\S{1,200})? ?)[#$](?: |$)|^\$ ", re.MULTILINE)
_CRM = r"[ \t]*+(?:sudo +)?(?:/[\w/]+/)?crm(?: +-[\w-]+)*+"
_SCRIPT = re.compile(rf"\A#!|^{_CRM}(?: +conf\w* +(?!show)\w|[^<\n]*<<)", re.MULTILINE)
_CONFIGURE = re.compile(rf"{_CRM} +conf\w*+\s*+(\S*)")
_HERE_DOCUMENT = re.compile(r"""(?<!<)<<-? *(['"\\]?)([A-Za-z_!][\w-]*)""")
_QUOTED = re.compile(r"""\\.|'[^']*+'|"(?:[^"\\]|\\.)*+"|(?<!\S)#(?!uname|id\b|kind).*""")
"""Matches the parts of a command in which the shell sees no operator."""
_EXPANSION = re.compile(r"`|\$(?!(?:id|id-ref|role)=)[\w{(@*]")
_ENDING = re.compile(r"(?:\s*+(?:[12&]?>>? *[\w/&.-]++|\|\| *(?:true|:|exit(?: \d+)?)|;))*+\s*")
"""Matches what may follow a statement without affecting it."""
_BLOCK_WORD = re.compile(r"(?:^|[;&|(){]|\b(?:then|do|else)\b)\s*+(if|for|while|until|case|fi|done|esac)(?![\w=-])")
_CLUSTER_COMMAND = re.compile(
    r"(?<![\w.-])(?:"
    r"crm(?: +-[\w-]+)*+ +(?:"
    r"conf\w*+(?! +(?:show|verify|commit|save|get))|resource +(?!status|show|list|cleanup|refresh|start|restart)\w"
    r"|node +(?:standby|maintenance|attribute|utilization)|script +run|<)"
    r"|crm +(?:-f|--file)\b"
    r"|pcs(?: +-f +\S+)? +(?:resource|constraint|property|stonith|node) +(?!show|config|status|list|cleanup|-)\w"
    r"|pcs +cluster +(?:cib-push|standby)"
    r"|(?:cibadmin|crm_attribute|crm_resource|crm_standby)(?= +-)"
    r"(?![^;&|]{0,500} (?:-[QGWL]l?|--query|--wait|--cleanup|--locate|--list)\b))"
    r"|\| *(?:sudo +)?crm\b|^\s*+\"?\$\S+ +(?:configure|primitive|group|clone|ms|location|colocation|order|property) "
)
"""Matches a command that may change the configuration."""
_CRM_LINE = re.compile(r"\s*(?:crm\(|(?:configure|params|meta|op|rule|delete|rename|edit|load|erase)\b|[a-z][\w-]*=)")
"""Matches the beginning of a line that is meant for the crm shell, although it is no statement."""


def extract_configuration(text: str) -> str:
    """Return the text without prompts and unrelated commands. Raise ``Refused`` if its result is unknown."""
    text = text.lstrip("\ufeff").replace("\r\n", "\n")
    start = re.search(r"^[ \t]*+<(?:\?xml|cib|configuration)[\s>]", text, re.MULTILINE)
    if start and not has_statement(before := text[: start.start()]):
        end = max(text.rfind("</cib>"), text.rfind("</configuration>"))
        is_complete = end > start.start() and "<status" not in text[end:]
        xml = text[start.start() : text.index(">", end) + 1 if is_complete else None]
        return (before if before.lstrip().startswith("<") else "\n" * before.count("\n")) + xml
    if text.lstrip().startswith("<") or not (_PROMPT.search(text) or _SCRIPT.search(text)):
        return text
    return "\n".join(_Script(text).read())


def _refuse(line: int) -> Refused:
    return Refused(
        msg(
            "pacemaker_import.dynamic_script",
            t"line {line}: the configuration depends on a variable, a condition or a command that hasys cannot "
            t"evaluate; import the output of 'cibadmin --query' instead",
        )
    )


def _mask(command: str) -> str:
    """Return a text of the same length in which only the shell's own syntax is left."""
    return _QUOTED.sub(lambda match: (" " if match[0][0] == "#" else "_") * len(match[0]), command)


def _has_expansion(text: str) -> bool:
    return _EXPANSION.search(re.sub(r"\\.", "", text)) is not None


class _Script:
    def __init__(self, text: str) -> None:
        self._lines = enumerate(text.split("\n"), 1)
        self._is_script = _SCRIPT.search(_PROMPT.sub("", text)) is not None
        self._allows_statements = not text.startswith("#!")
        """Whether a statement may stand by itself, as in notes that mix both languages."""
        self._ids = set(re.findall(r"\b(?:primitive|group|clone|ms) +([\w.-]+)", text))
        self._depth = 0
        """The number of open conditions, loops and functions."""
        self._is_chained = self._has_definition = False
        self._files: set[str] = set()
        """The files to which the script has written statements."""

    def read(self) -> Iterator[str]:
        for number, line in self._lines:
            parts = [_PROMPT.sub("", line)]
            if line.lstrip().startswith("#") or not parts[0].strip():
                yield ""
                continue
            while parts[-1].rstrip().endswith("\\") and (following := next(self._lines, None)):
                parts.append(following[1])
            if parts[0] == line and self._is_for_crm(line):
                yield from parts
                continue
            command = "".join(part.rstrip().removesuffix("\\") for part in parts)
            yield from self._read_command(command, number, len(parts))

    def _is_for_crm(self, line: str) -> bool:
        first = line.split(maxsplit=1)[0]
        # A line that begins with an id may be the rest of a wrapped statement, which must not be ignored.
        is_statement = first in KEYWORDS or first in self._ids or _CRM_LINE.match(line) is not None
        return not self._is_script or (self._allows_statements and is_statement)

    def _read_command(self, command: str, number: int, height: int) -> list[str]:
        """Return the lines that replace a command of ``height`` lines and its here-document."""
        masked, lines = _mask(command), [""] * height
        configure = _CONFIGURE.match(command)
        keyword = configure[1] if configure else None
        if "<<" in masked and (document := _HERE_DOCUMENT.search(command)):
            lines += self._read_document(command, document, number)
        elif configure and keyword in KEYWORDS:
            lines[0] = self._read_statement(command[configure.start(1) :], number)
        elif keyword == "":
            self._allows_statements = True
        elif _CLUSTER_COMMAND.search(command[: len(masked.rstrip())]):
            is_known_file = keyword == "load" and command.split()[-1] in self._files
            if not is_known_file and (keyword != "erase" or self._has_definition):
                raise _refuse(number)
        self._depth += sum(-1 if word in ("fi", "done", "esac") else 1 for word in _BLOCK_WORD.findall(masked))
        self._depth = max(0, self._depth + masked.count("{") - masked.count("}"))
        self._is_chained = masked.rstrip().endswith(("&&", "||"))
        return lines

    def _begin_definition(self, number: int) -> None:
        if self._depth or self._is_chained:
            raise _refuse(number)
        self._has_definition = True

    def _read_statement(self, statement: str, number: int) -> str:
        self._begin_definition(number)
        masked = _mask(statement).rstrip()
        end = operator.start() if (operator := re.search(r" [12]>|[;&|<>]", masked)) else len(masked)
        expandable = _QUOTED.sub(lambda match: match[0] if match[0][0] == '"' else "", statement[:end])
        if _has_expansion(expandable) or not _ENDING.fullmatch(masked, end):
            raise _refuse(number)
        return statement[:end]

    def _read_document(self, command: str, document: re.Match[str], number: int) -> list[str]:
        quote, delimiter = document.groups()
        body = dict(itertools.takewhile(lambda item: item[1].strip() != delimiter, self._lines))
        if not re.search(rf"(?:^|\|){_CRM}(?![\w.])", command) and not has_statement("\n".join(body.values())):
            if any(map(_CLUSTER_COMMAND.search, (command, *body.values()))):
                raise _refuse(number)
            return [""] * (len(body) + 1)
        self._begin_definition(number)
        self._files.update(re.findall(r"(?:>|\btee) *([^\s<>]+)", command))
        for body_number, line in body.items():
            if not quote and _has_expansion(line):
                raise _refuse(body_number)
        return [*body.values(), ""]
