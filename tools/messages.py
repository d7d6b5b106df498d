"""Update hasys/locale/ko.po from the messages in the source, and compile it.

A new code gets an entry without a translation. A reworded message keeps its translation, marked as fuzzy until someone
has checked it. The entry of a code that the source no longer uses is removed. Labels have no code and are edited by hand.
With ``--compile``, which every build runs, only compile the catalogs.
"""

import ast
import io
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from babel.messages.catalog import Catalog
from babel.messages.mofile import write_mo
from babel.messages.pofile import read_po, write_po

from hasys.model import event_catalog
from hasys.model.coded_messages import argument_name
from hasys.util.i18n import CATALOG_PATH

ROOT = Path(__file__).parents[1]
SOURCE_PATH = CATALOG_PATH.with_suffix(".po")
_UNUSED_HEADERS = re.compile(rb'^"(Report-Msgid-Bugs-To|Last-Translator|Language-Team|Generated-By):.*\n', re.MULTILINE)
"""Matches the header lines that Babel fills with placeholders or with its own version."""


class SourceMessage(NamedTuple):
    """One use of a code in the source."""

    code: str
    template: str
    arguments: frozenset[str] | None
    """The names of the arguments that the call passes, or None if they are not known before it runs."""
    location: str


def find_messages() -> Iterator[SourceMessage]:
    """Yield each call of ``msg`` in the package, and the messages of the event catalog."""
    for code, template in event_catalog.coded_templates():
        yield SourceMessage(code, template, None, "hasys/model/event_catalog.py")
    for file in sorted((ROOT / "hasys").rglob("*.py")):
        source = file.read_text()
        if "msg(" not in source or file.samefile(event_catalog.__file__):
            continue
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "msg":
                location = f"{file.relative_to(ROOT)}:{node.lineno}"
                match node.args:
                    case [ast.Constant(str(code)), ast.Constant(str(template))]:
                        yield SourceMessage(code, template, frozenset(k.arg or "**" for k in node.keywords), location)
                    case [ast.Constant(str(code)), ast.TemplateStr(parts)]:
                        names = frozenset(name or "**" for name, _ in message_arguments(node))
                        yield SourceMessage(code, "".join(map(_catalog_text, parts)), names, location)
                    case _:
                        raise SystemExit(f"{location}: the code and the template of msg() must be string literals")


def message_arguments(call: ast.Call) -> Iterator[tuple[str | None, ast.expr]]:
    """Yield the name and the expression of each argument in a call of ``msg``."""
    yield from ((keyword.arg, keyword.value) for keyword in call.keywords)
    for part in call.args[1].values if isinstance(call.args[1], ast.TemplateStr) else ():
        if isinstance(part, ast.Interpolation):
            yield argument_name(part.str), part.value


def _catalog_text(part: ast.expr) -> str:
    """Return a part of a t-string in the syntax of ``str.format``."""
    match part:
        case ast.Constant(str(text)):
            return text.replace("{", "{{").replace("}", "}}")
        case ast.Interpolation(_, expression, conversion, spec):
            text = argument_name(expression) + (f"!{chr(conversion)}" if conversion >= 0 else "")
            return f"{{{text}:{ast.unparse(spec)[2:-1]}}}" if spec else f"{{{text}}}"
    raise TypeError(ast.dump(part))


def read_catalog(path: Path = SOURCE_PATH) -> Catalog:
    with path.open("rb") as file:
        return read_po(file, locale="ko")


def compile_catalog(catalog: Catalog) -> bytes:
    """Return the compiled catalog. It omits the entries that are fuzzy or have no translation."""
    output = io.BytesIO()
    write_mo(output, catalog)
    return output.getvalue()


def update_catalog(catalog: Catalog) -> None:
    """Make the catalog's coded entries match the source, in the order of their codes."""
    previous = {entry.context: entry for entry in catalog if entry.context}
    for code, entry in previous.items():
        catalog.delete(entry.id, code)
    for code, template in sorted({message.code: message.template for message in find_messages()}.items()):
        old = previous.get(code)
        is_fuzzy = old is not None and (old.fuzzy or old.id != template)
        catalog.add(template, old.string if old else "", flags=["fuzzy"] * is_fuzzy, context=code)
    for entry in catalog:
        entry.flags &= {"fuzzy"}  # Babel would add a format flag to nearly every entry.


def write_compiled_catalogs() -> None:
    CATALOG_PATH.write_bytes(compile_catalog(read_catalog(SOURCE_PATH)))


def main() -> int:
    if sys.argv[1:] == ["--compile"]:
        write_compiled_catalogs()
        return 0
    catalog = read_catalog()
    update_catalog(catalog)
    output = io.BytesIO()
    write_po(output, catalog, width=0)
    SOURCE_PATH.write_bytes(_UNUSED_HEADERS.sub(b"", output.getvalue()))
    write_compiled_catalogs()
    pending = [entry.context for entry in catalog if entry.context and (entry.fuzzy or not entry.string)]
    for code in pending:
        print(f"{SOURCE_PATH.relative_to(ROOT)}: translate {code}, and remove its fuzzy flag if it has one")
    return 1 if pending else 0


if __name__ == "__main__":
    sys.exit(main())
