"""Read the input of ``hasys config import``, and choose or check the importer from its content."""

import os
import re
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import click

from hasys.cli.output_translation import warn
from hasys.features.migration.importing import detection, pacemaker, sources
from hasys.features.migration.importing.result import too_large_error
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode

_META_KEY = "hasys.features.migration.commands.import_input"
_MAX_TEXT_BYTES = 1 << 20
"""The limit for any file but a CIB, whose status section can be large and is quick to parse."""
_CIB_START = re.compile(rb"(?:^|\?>)[ \t\x80-\xff]*<(?:cib|configuration)\b", re.MULTILINE)
"""Matches after a byte order mark or a declaration, but not within a line of Pacemaker's log."""


@dataclass(frozen=True, slots=True)
class ImportInput:
    """One file, or the ``files`` of a directory or an archive."""

    name: str
    text: str = ""
    files: sources.Files | None = None

    @property
    def products(self) -> list[str]:
        """The products that the input may belong to. Raise ``Refused`` for a format that is known to be unusable."""
        products = detection.detect_text(self.text) if self.files is None else detection.detect_files(self.files)
        if not products and (reason := detection.explain_unsupported_format(self.text)):
            raise Refused(concat(self.name, ": ", reason))
        return products


def read_input(ctx: click.Context, argument: str) -> ImportInput:
    """Return the input that an argument names. It is read only once, because it may be a pipe."""
    inputs: dict[str, ImportInput] = ctx.meta.setdefault(_META_KEY, {})
    if argument not in inputs:
        inputs[argument] = _read(argument)
    return inputs[argument]


def _read(argument: str) -> ImportInput:
    if argument == "-":
        return _read_text(msg("cli_apply.standard_input", "standard input"), sys.stdin.buffer)
    path = Path(argument)
    try:
        if path.is_dir():
            main_file = detection.find_main_file(path)
            if main_file is None:
                return ImportInput(argument, files=sources.read_directory(path))
            argument = str(main_file)
        elif sources.is_archive(path):
            return ImportInput(argument, files=sources.read_archive(path))
        with open(argument, "rb") as file:
            return _read_text(argument, file)
    except OSError as error:
        raise Refused(f"{argument}: {error.strerror}") from None


def _read_text(name: str, file: BinaryIO) -> ImportInput:
    """Read a file. One that is too large is refused before it is decoded, which can take long."""
    limit = _MAX_TEXT_BYTES
    data = file.read(limit + 1)
    if len(data) > limit and _CIB_START.search(data.replace(b"\0", b"")):
        limit = pacemaker.MAX_INPUT_BYTES
        data += file.read(limit + 1 - len(data))
    if len(data) > limit:
        raise Refused(concat(name, ": ", too_large_error(limit)))
    return ImportInput(name, decode(name, data, warn))


def read_own_input(argument: str) -> ImportInput:
    """Return the input of the current ``hasys config import`` command. Raise ``Refused`` if it is for another one."""
    ctx = click.get_current_context()
    source = read_input(ctx, argument)
    products = source.products
    if products and ctx.command.name not in products:
        raise Refused(
            msg(
                "cli_import.other_product",
                "{name} looks like the configuration of another product; use 'hasys config import {product}'",
                name=source.name,
                product=products[0],
            )
        )
    return source


class DetectingGroup(click.Group):
    """A group of importers that chooses one by the input if the command line names none."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        position = None if ctx.resilient_parsing or {"-h", "--help"} & set(args) else self._find_operand(args)
        operand = "" if position is None else args[position]
        # A word that is neither a file nor a path is a mistyped command, for which click has the better message.
        is_input = operand == "-" or os.path.lexists(operand) or set(operand) & {".", os.sep}
        if is_input and operand not in self.commands:
            args = [self._detect(ctx, operand), *args]
        return super().parse_args(ctx, args)

    def _find_operand(self, args: list[str]) -> int | None:
        """Return the position of the first argument that is neither an option nor the value of one."""
        takes_value = {
            name
            for command in self.commands.values()
            for parameter in command.params
            if isinstance(parameter, click.Option) and not parameter.is_flag
            for name in parameter.opts
        }
        for position, argument in enumerate(args):
            is_value = position > 0 and args[position - 1] in takes_value
            if not is_value and (argument == "-" or not argument.startswith("-")):
                return position
        return None

    def _detect(self, ctx: click.Context, operand: str) -> str:
        source = read_input(ctx, operand)
        if source.files is None and not source.text.strip():
            raise Refused(msg("cli_import.empty", t"{source.name} is empty"))
        products = source.products
        if len(products) != 1:
            raise Refused(
                msg(
                    "cli_import.undetected",
                    "cannot tell which product {name} belongs to; name it, as in 'hasys config import PRODUCT "
                    "{argument}', with one of {products}",
                    name=source.name,
                    argument=operand,
                    products=", ".join(products or sorted(self.commands)),
                )
            )
        return products[0]
