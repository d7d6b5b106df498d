"""Translate the messages of hasys into Korean.

Messages are created and stored in English, and translated when they are displayed. The CLI, the web manager and the
notifications all use :meth:`Catalog.translate`, which looks a message up by its code (see
:mod:`hasys.model.coded_messages`) and fills in its arguments. A label, such as a state or a column heading, has no code
and is looked up by its exact text.
"""

import re
from collections.abc import Mapping
from functools import cache, cached_property
from gettext import GNUTranslations
from pathlib import Path

from hasys.model.coded_messages import PROGRAM_OUTPUT, CodedText, msg
from hasys.model.terms import standard_term
from hasys.util.i18n_english_text_matching import TemplateMatcher

CATALOG_PATH = Path(__file__).parents[1] / "locale" / "ko.mo"
"""The compiled catalog, which each build compiles from ``ko.po``."""
PLACEHOLDER = re.compile(r"\{(\w+)(?:![rsa])?(?::[^{}]*)?\}")
"""Matches a placeholder of a template, with its optional conversion and format. The group is the argument's name."""
TRANSLATED_ARGUMENTS = frozenset({"cause", "reason", "message", "error", "advice", "state", "phase", "role"})
"""The arguments that are translated even if they have no code. All others may be names or the output of a program."""

_CONTEXT_SEPARATOR = "\x04"
"""Separates the code from the English template in the keys of a compiled catalog."""
_MIN_TEMPLATE_CHARS = 12
"""The number of fixed characters that a template needs to be recognized without its code."""
_AMBIGUOUS_CODES = frozenset({"event.StartFailed", "object_wait.failed"})
"""The codes that are never matched by text, because their templates also match another message of older versions."""
_AUDITED_CODES = frozenset({"event.ObjectCreated", "event.ObjectChanged", "event.ObjectDeleted"})
"""The codes that are matched by text although their templates are short, because the audit log stores only text."""


class Catalog:
    """The translations of one language, as read from a compiled catalog."""

    def __init__(self, entries: Mapping[str, str]) -> None:
        self.templates: dict[str, str] = {}
        """The English template of each code."""
        self._translations: dict[str, str] = {}
        self._labels: dict[str, str] = {}
        for key, translation in entries.items():
            code, is_coded, template = key.partition(_CONTEXT_SEPARATOR)
            if is_coded:
                self.templates[code], self._translations[code] = template, translation
            else:
                self._labels[key] = translation
        self._labels = {standard_term(label): text for label, text in self._labels.items()} | self._labels

    def translate(self, text: str) -> str:
        """Return the translation of a message or a label. Unknown text, names and program output stay unchanged."""
        if not isinstance(text, CodedText):
            return self._labels.get(text) or self._translate_by_template_match(text)
        if not text.code:
            return "".join(piece if _may_be_object_name(piece) else self.translate(piece) for _, piece in text.pieces)
        if text.code == PROGRAM_OUTPUT:
            return self._english_text_matcher.translate_output(str.__str__(text))
        arguments = {
            name: self.translate(value) if isinstance(value, CodedText) or name in TRANSLATED_ARGUMENTS else value
            for name, value in text.arguments.items()
        }
        if "actor" in arguments:
            arguments["actor"] = self._translate_actor(arguments["actor"])
        translation = self._translations.get(text.code)
        if translation is None or not arguments.keys() >= set(PLACEHOLDER.findall(translation)):
            # Another version of hasys wrote the message.
            return "".join(arguments[name] if name else piece for name, piece in text.pieces)
        return PLACEHOLDER.sub(lambda placeholder: arguments[placeholder[1]], translation)

    def _translate_actor(self, actor: str) -> str:
        """Translate the word that joins a user and a web manager. The API keeps it, because programs match actors."""
        user, _, rest = actor.rpartition(" via ")
        if not user:
            return actor
        manager, comma, approval = rest.partition(",")
        joined = self.translate(msg("actor.via_manager", t"{user} via {manager}"))
        return f"{joined}{comma}{approval}"

    def translate_label(self, text: str) -> str:
        """Return the translation of exactly this label, or else the text. No part of it is translated alone."""
        return self._labels.get(text, text)

    def _translate_by_template_match(self, text: str) -> str:
        return self._english_text_matcher.translate(text) if any(map(str.isalpha, text)) else text

    @cached_property
    def _english_text_matcher(self) -> TemplateMatcher:
        current = {
            PLACEHOLDER.sub(r"{\1}", template): self._translations[code]
            for code, template in self.templates.items()
            if code in _AUDITED_CODES or (code not in _AMBIGUOUS_CODES and _is_recognizable(template))
        }
        return TemplateMatcher(current | self._labels)


def _is_recognizable(template: str) -> bool:
    """Return whether a text that matches the template is unlikely to be anything else, such as the name of a group."""
    if PLACEHOLDER.search(template):
        return len(PLACEHOLDER.sub("", template)) >= _MIN_TEMPLATE_CHARS
    return not _may_be_object_name(template)


def _may_be_object_name(piece: str) -> bool:
    """Return whether a piece of a message may be an object's name, which is never translated.

    A name must stay as it is even if it equals a translatable label, such as a state or a column heading.
    """
    return not isinstance(piece, CodedText) and " " not in piece.strip() and not piece[:1].isupper()


def _read_entries(path: Path) -> dict[str, str]:
    with path.open("rb") as file:
        entries: dict[str, str] = GNUTranslations(file)._catalog  # type: ignore[attr-defined]
    return {key: translation for key, translation in entries.items() if key}


@cache
def korean_catalog() -> Catalog:
    """Return the catalog loaded from ``ko.mo``."""
    return Catalog(_read_entries(CATALOG_PATH))
