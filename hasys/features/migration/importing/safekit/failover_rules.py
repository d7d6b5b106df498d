"""Parse the rules in ``<failover>`` that tie one checker to one action, in SafeKit's own language or in Lua."""

import re
from dataclasses import dataclass

from hasys.features.migration.importing.result import ImportResult
from hasys.features.migration.importing.safekit.document import Element
from hasys.model.coded_messages import msg

ACTIONS = ("noaction", "restart", "swap", "stopstart", "stop", "wait")
"""The actions, from the weakest to the strongest."""
_RESOURCE = r"(?:local\.)?(?P<kind>\w+)\.(?P<name>[\w.?-]+)"
_RULES = (
    re.compile(rf"\b\w+\s*:\s*if\s*\(\s*{_RESOURCE}\s*==\s*down\s*\)\s*then\s+(?P<action>\w+)\s*\(\s*\)\s*;"),
    re.compile(rf"""\b\w+\s*=\s*if_then\(\s*"{_RESOURCE}"\s*,\s*"down"\s*,\s*Action\.(?P<action>\w+)\s*\)"""),
)
_IGNORED = re.compile(r"""/\*(?:[^*]|\*(?!/))*(?:\*/|\Z)|--[^\n]*|\bRules\s*=\s*Rules\s*\+|\b_group\s*=\s*"\w*"|[{}]""")


@dataclass(slots=True)
class _Rule:
    line: int
    kind: str
    name: str
    action: str
    is_used: bool = False


class FailoverRules:
    """The simple rules of a module. All other text of ``<failover>`` is reported."""

    def __init__(self, result: ImportResult, service: Element) -> None:
        self._result = result
        self._rules: list[_Rule] = []
        self.settle_seconds = 15.0
        """How long a checker must fail before SafeKit acts."""
        for element in service.take_all("failover"):
            element.take_choice("extends", "yes")
            self.settle_seconds = element.take_seconds("handle_time", self.settle_seconds, unit="ms")
            self._parse(element)

    def action_for(self, kind: str, name: str, own_action: str) -> str:
        """Return the strongest of a checker's own action and those of the rules about it."""
        rules = [rule for rule in self._rules if rule.kind == kind and rule.name in (name, "?")]
        for rule in rules:
            rule.is_used = True
        return max((own_action, *(rule.action for rule in rules)), key=ACTIONS.index)

    def report_unused(self) -> None:
        for rule in (rule for rule in self._rules if not rule.is_used):
            self._report(rule.line, msg("import_safekit.rule_unused", "no Monitor was created for its checker"))

    def _parse(self, element: Element) -> None:
        text, element.text = _IGNORED.sub(_blank, element.text), ""
        for pattern in _RULES:
            for match in [match for match in pattern.finditer(text) if match["action"] in ACTIONS]:
                line = element.text_line + text.count("\n", 0, match.start())
                self._rules.append(_Rule(line, match["kind"], match["name"], match["action"]))
                text = text[: match.start()] + _blank(match) + text[match.end() :]
        for offset, rest in enumerate(text.split("\n")):
            if rest.strip(" \t,"):
                reason = msg("import_safekit.rule", "only a rule that ties one checker to an action is translated")
                self._report(element.text_line + offset, reason)

    def _report(self, line: int, reason: str) -> None:
        location = msg("importer.text_at_line", "line {line}: {text}", line=line, text="<failover>")
        self._result.record_untranslated(location, reason)


def _blank(match: re.Match[str]) -> str:
    """Return spaces in place of a match, with its line breaks."""
    return re.sub(r"[^\n]", " ", match[0])
