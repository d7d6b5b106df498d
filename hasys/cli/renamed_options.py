"""Options that also accept the spellings in :mod:`hasys.model.former_names`."""

from collections.abc import Callable, Mapping
from typing import Any

import click


class RenamedOption(click.Option):
    """An option with further spellings that only the parser knows, so that help and completion show a single one."""

    def __init__(self, *args: Any, former: str, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.former = former.split()

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        visible = self.opts
        self.opts = [*visible, *self.former]
        try:
            super().add_to_parser(parser, ctx)
        finally:
            self.opts = visible


class RenamedChoice(click.Choice[str]):
    """A choice that also accepts the former name of each value, and passes that name to the command."""

    def __init__(self, former: Mapping[str, str]) -> None:
        super().__init__(former, case_sensitive=False)
        self.former = former

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        return str(value) if value in self.former.values() else self.former[super().convert(value, param, ctx)]


def renamed_option[Function: Callable[..., Any]](
    *declarations: str, former: str, **attributes: Any
) -> Callable[[Function], Function]:
    """Like ``click.option``, but also accept the hidden spellings in ``former``, which are separated by spaces."""
    return click.option(*declarations, cls=RenamedOption, former=former, **attributes)


def accepted_spellings(parameter: click.Parameter) -> list[str]:
    """Return all spellings of a parameter, including the hidden ones."""
    former = parameter.former if isinstance(parameter, RenamedOption) else []
    return [*parameter.opts, *parameter.secondary_opts, *former]
