"""Find a text on which a regular expression needs more than linear time, by counting the steps of a model of ``re``."""

import re
from collections.abc import Callable, Iterator
from functools import cache
from itertools import product
from re import _compiler, _parser  # type: ignore[attr-defined]
from typing import Any

Matcher = Callable[[int], int | None]
"""Continues a match at a position, and returns its end."""

_ALPHABET = "a0 /\n.-_A=:\"'\\;,#(){}[]<>$@*%&|+?!~`"
_CHARACTERS = ("LITERAL", "NOT_LITERAL", "IN", "ANY")
_REPEATS = ("MAX_REPEAT", "MIN_REPEAT", "POSSESSIVE_REPEAT")
_COPIES = (6, 12, 18)
_MAX_STEPS = 200_000


def find_slow_text(pattern: re.Pattern[str], method: str) -> tuple[str, str] | None:
    """Return a prefix and a piece whose repetition takes ever more steps, or None.

    ``match`` and ``fullmatch`` are assumed to get single lines, and any other method to scan a whole file.
    """
    model = _Model(pattern, method)
    for (prefix, piece), end in product(model.list_suspects(), ("\0", "'\"")):
        try:
            small, medium, large = (model.count_steps(prefix + piece * copies + end) for copies in _COPIES)
        except OverflowError:
            return prefix, piece
        if large - medium > medium - small + _COPIES[0]:
            return prefix, piece
    return None


class _Model:
    """A backtracking matcher. A repetition with an upper limit costs a constant, so the model lowers that limit."""

    def __init__(self, pattern: re.Pattern[str], method: str) -> None:
        self._tree, self._scans = _parser.parse(pattern.pattern, pattern.flags), method not in ("match", "fullmatch")
        self._text, self._steps = "", 0
        self._match = self._build(self._tree, lambda at: None if method == "fullmatch" and self._text[at:] else at)

    def count_steps(self, text: str) -> int:
        self._text, self._steps, at = text, 0, 0
        while at <= (len(text) if self._scans else 0):
            at = max(self._match(at) or 0, at + 1)
        return self._steps

    def list_suspects(self) -> Iterator[tuple[str, str]]:
        """Yield the text that leads to each unlimited repetition, with pieces that may be matched in several ways."""
        repeats: list[tuple[str, str, str]] = []
        for copies in (0, 1):
            self._sample(self._tree, "", copies, repeats)
        used = "".join(prefix + body for prefix, body, _ in repeats) + " \n"
        suspects = set()
        for prefix, body, accepted in repeats:
            letters = [letter for letter in accepted if letter in used]
            pieces = {body, prefix, prefix + body, prefix + " ", prefix + body + "\n", *letters}
            pieces |= {prefix[start:] + body for start in range(max(len(prefix) - 8, 0), len(prefix))}
            suspects |= {(prefix, piece) for piece in pieces if piece and (self._scans or "\n" not in prefix + piece)}
        return iter(sorted(suspects))

    def _sample(self, items: Any, text: str, copies: int, repeats: list[tuple[str, str, str]]) -> str:
        """Return the text continued by one that the items match, and note the repetitions among them."""
        for kind, value in items:
            if kind.name in _CHARACTERS:
                text += chr(value) if kind.name == "LITERAL" else self._accepted(kind, value)[:1]
            elif kind.name in ("SUBPATTERN", "ATOMIC_GROUP"):
                text = self._sample(value[3] if kind.name == "SUBPATTERN" else value, text, copies, repeats)
            elif kind.name == "BRANCH":
                text = [self._sample(branch, text, copies, repeats) for branch in value[1]][-copies]
            elif kind.name in ("ASSERT", "ASSERT_NOT"):
                self._sample(value[1], text, copies, repeats)
            elif kind.name in _REPEATS:
                least, most, inner = value
                body = self._sample(inner, text, copies, repeats)[len(text) :]
                if most == _parser.MAXREPEAT:
                    repeats.append((text, body, self._accepted(*inner[0]) if inner[0][0].name in _CHARACTERS else ""))
                text += body * max(least, copies)
        return text

    def _accepted(self, kind: Any, value: Any) -> str:
        return "".join(filter(self._compile([(kind, value)]), _ALPHABET))

    def _compile(self, items: Any) -> Any:
        return _compiler.compile(_parser.SubPattern(self._tree.state, list(items))).match

    def _build(self, items: Any, rest: Matcher) -> Matcher:
        for kind, value in reversed(items):
            rest = self._build_item(kind, value, rest)
        return rest

    def _build_item(self, kind: Any, value: Any, rest: Matcher) -> Matcher:
        match kind.name:
            case "SUBPATTERN":
                return self._build(value[3], rest)
            case "BRANCH":
                branches = [self._build(branch, rest) for branch in value[1]]
                return lambda at: next((end for branch in branches if (end := branch(at)) is not None), None)
            case "ATOMIC_GROUP" | "POSSESSIVE_REPEAT":
                inner = self._build(value if kind.name == "ATOMIC_GROUP" else [(_parser.MAX_REPEAT, value)], int)
                return lambda at: None if (end := inner(at)) is None else rest(end)
            case "ASSERT" | "ASSERT_NOT" if value[0] > 0:
                ahead = self._build(value[1], int)
                return lambda at: rest(at) if (ahead(at) is None) == (kind.name == "ASSERT_NOT") else None
            case "MAX_REPEAT" | "MIN_REPEAT":
                return self._build_repeat(value, rest, is_greedy=kind.name == "MAX_REPEAT")
            case "GROUPREF":  # The patterns use it only for a closing quote.
                return rest
        test = self._compile([(kind, value)])

        def step(at: int) -> int | None:
            self._steps += 1
            if self._steps > _MAX_STEPS:
                raise OverflowError
            return rest(found.end()) if (found := test(self._text, at)) else None

        return step

    def _build_repeat(self, value: Any, rest: Matcher, *, is_greedy: bool) -> Matcher:
        least, most, items = value
        most = most if most == _parser.MAXREPEAT else min(most, least + 2)

        @cache
        def after(count: int) -> Matcher:
            if count == most:
                return rest
            following = count if count >= least and most == _parser.MAXREPEAT else count + 1
            again = self._build(items, lambda at: after(following)(at))
            first, second = (again, rest) if is_greedy else (rest, again)
            return again if count < least else lambda at: second(at) if (end := first(at)) is None else end

        return after(0)
