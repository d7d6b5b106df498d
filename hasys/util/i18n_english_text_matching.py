"""Translate a message that arrived without a code, by matching its English text against templates.

It serves the two channels that have no room for codes: the guard's keep-alive datagrams, and the output of child
processes. Text that matches no current template, such as an event of a release without codes, stays in English.
"""

import re
from collections.abc import Iterator, Mapping
from functools import cached_property, lru_cache

_PLACEHOLDER = re.compile(r"\{(\w+)\}")
_WORD = re.compile(r"(?<!\w)[A-Za-z]+(?!\w)")
_MESSAGE_PLACEHOLDERS = frozenset({"cause", "more", "reason", "message", "error", "advice"})
"""The placeholders that hold another hasys message, which is translated too."""
_WORD_PLACEHOLDERS = frozenset({"state", "phase", "role"})
"""The placeholders that hold a single translatable word."""
_USER_INPUT = r"""(?:'[^'\n]*'|"[^"\n]*"|\S+?)"""
"""Matches a quoted string or a single word."""
_ACTOR = r"(?:\S+?|\S[^:;]*? via \S+?)"
"""Matches the user who did something: one word, or the name of a user on whose behalf a manager acted."""
_NAMES = r"\S+?(?:, \S+?)*"
_PHRASES = {"subject": "the directory group .+?", "scope": "all groups"}
"""The translatable phrases that these placeholders can hold in place of names."""
_OUTPUT_PREFIX = re.compile(r"(?:exit status \d+(?: \([^)]*\))?|killed by (?:signal )?\w+): ")
"""Matches the text that precedes the output of a program."""
_MIN_SENTENCE_CHARS = 20
"""The number of fixed characters from which a match is a hasys sentence that no other program would print."""
_CACHE_SIZE = 10_000
"""The number of cached translations. The cache is bounded because a web manager runs for years."""
_SEPARATORS = ("\n", "; ", ": ", ", ")
"""The separators with which messages are joined, from the loosest to the tightest."""
_MAX_TAIL_PARTS = 16
"""The maximum number of parts at the end of a text that are matched together. Each part adds a level of recursion."""


class Template:
    """A catalog message with ``{placeholders}``."""

    def __init__(self, text: str, translation: str) -> None:
        self.text, self._translation = text, translation
        self._fixed = [part for part in _PLACEHOLDER.split(text)[::2] if part]

        self.weight = sum(map(len, self._fixed))
        """The number of fixed characters. A higher weight makes a match more reliable."""
        self.keyword = max(_WORD.findall(_PLACEHOLDER.sub("_", text)), key=len, default="")
        """A word that occurs in every message built from this template, or "" if there is none."""

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        parts = _PLACEHOLDER.split(self.text)
        parts[::2] = map(re.escape, parts[::2])
        names = parts[1::2]
        parts[1::2] = (
            f"(?P={name})" if name in names[:number] else f"(?P<{name}>{_placeholder_pattern(name, self.text)})"
            for number, name in enumerate(names)
        )
        return re.compile("".join(parts))

    def translate_if_matching(self, text: str, matcher: TemplateMatcher) -> str | None:
        """Return the translation of ``text`` if it was built from this template, and otherwise None."""
        if not all(part in text for part in self._fixed):
            return None
        matched = self._pattern.fullmatch(text)
        if matched is None:
            return None
        values = matched.groupdict()
        phrases = {name for name, phrase in _PHRASES.items() if re.fullmatch(phrase, values.get(name, ""))}
        for name in values.keys() & (_MESSAGE_PLACEHOLDERS | _WORD_PLACEHOLDERS | phrases):
            values[name] = matcher.translate(values[name])
        return _PLACEHOLDER.sub(lambda placeholder: values.get(placeholder[1], placeholder[0]), self._translation)


def _placeholder_pattern(name: str, text: str) -> str:
    """Return the regular expression for a placeholder in a template.

    Text after "; " belongs to another message, unless the template itself contains that separator.
    """
    if name in _MESSAGE_PLACEHOLDERS and "; " in text:
        return ".+"
    if name in _MESSAGE_PLACEHOLDERS:
        return "(?:(?!; ).)+"
    if name == "output" or name.startswith("en_"):
        return ".*?"
    if name in _PHRASES:
        return f"{_PHRASES[name]}|{_NAMES}"
    return {"names": _NAMES, "text": _USER_INPUT, "actor": _ACTOR}.get(name, r"\S+?")


class TemplateMatcher:
    """Translates text by matching it against English templates."""

    def __init__(self, messages: Mapping[str, str]) -> None:
        self._exact = {text: translation for text, translation in messages.items() if not _PLACEHOLDER.search(text)}
        self._templates: dict[str, list[Template]] = {}
        for text in messages.keys() - self._exact.keys():
            template = Template(text, messages[text])
            self._templates.setdefault(template.keyword, []).append(template)
        self.translate = lru_cache(_CACHE_SIZE)(self._translate)

    def translate_output(self, text: str) -> str:
        """Translate only the whole hasys sentences in the output of a program, which may itself be part of hasys."""
        return self.translate(text, _MIN_SENTENCE_CHARS)

    def _translate(self, text: str, min_weight: int = 0) -> str:
        """Translate the known parts of the text. Names and the output of programs stay unchanged.

        ``min_weight`` is the number of characters that must match the catalog literally.
        """
        if text[:1].isspace() and text not in self._exact:
            stripped = text.lstrip()
            return text[: len(text) - len(stripped)] + (self.translate(stripped, min_weight) if stripped else "")
        if not min_weight and (output_prefix := _OUTPUT_PREFIX.search(text)):
            before, after = text[: output_prefix.end()], text[output_prefix.end() :]
            return f"{self.translate(before.removesuffix(': '))}: {self.translate_output(after)}"
        return self._translate_as_single_message(text, min_weight) or next(
            self._translate_parts(text, min_weight), text
        )

    def _translate_as_single_message(self, text: str, min_weight: int) -> str | None:
        if text in self._exact:
            return self._exact[text] if len(text) >= min_weight else None
        candidates = [template for word in {"", *_WORD.findall(text)} for template in self._templates.get(word, ())]
        ranked = sorted(
            (template for template in candidates if template.weight >= min_weight),
            key=lambda template: (-template.weight, template.text),
        )
        return next(
            (
                translation
                for template in ranked
                if (translation := template.translate_if_matching(text, self)) is not None
            ),
            None,
        )

    def _translate_parts(self, text: str, min_weight: int) -> Iterator[str]:
        for separator in _SEPARATORS[: 2 if min_weight else None]:
            parts = text.split(separator, max(1, text.count(separator) + 1 - _MAX_TAIL_PARTS))
            if len(parts) > 1 and parts != (translated := [self.translate(part, min_weight) for part in parts]):
                yield separator.join(translated)
