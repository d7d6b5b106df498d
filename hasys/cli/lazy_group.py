"""A click group that imports a command's module only on use, so that ``hasys version`` starts quickly."""

import os
import sys
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Any, NoReturn

import click

from hasys.cli import exit_codes, platform_support
from hasys.cli.help_format import add_examples_to_help, write_paragraph, write_rows
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.stored_commands import FORMER_COMMANDS
from hasys.portable import IS_WINDOWS, needs_linux
from hasys.util.features import Hook

ADVANCED = msg("help_section.advanced", "Advanced commands")
PROCESSES = msg("help_section.processes", "Processes (normally started by systemd)")


@dataclass(frozen=True, slots=True)
class LazyCommand:
    """The location of a command, and the summary that ``--help`` shows without importing it."""

    module: str
    attribute: str
    summary: str
    section: str
    """The heading under which the help lists the command."""

    @property
    def is_visible(self) -> bool:
        """Return whether ``--help`` lists the command. ``hasys help --all`` lists the others."""
        return self.section not in (ADVANCED, PROCESSES)

    def load(self) -> click.Command:
        """Import the module and return the command."""
        command = Hook[object](f"{self.module}:{self.attribute}").require()
        assert isinstance(command, click.Command)
        add_examples_to_help(command)
        return command


class PartlyLazyGroup(click.Group):
    """A command group that imports some of its commands only on use. ``table`` has their modules and attributes."""

    def __init__(self, *args: Any, table: Mapping[str, tuple[str, str]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.table = table

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted((*self.commands, *self.table))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if platform_support.is_unavailable(path := f"{self.name} {cmd_name}"):
            return platform_support.refusing_command(path)
        entry = self.table.get(cmd_name)
        return LazyCommand(*entry, summary="", section="").load() if entry else super().get_command(ctx, cmd_name)


class KubectlFlagsCommand(click.Command):
    """A command that also accepts flags in kubectl's syntax, such as ``--wait=false`` or ``--dry-run=server``."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Rewrite kubectl-style flags, then parse the arguments as usual."""
        flags = {
            name
            for param in self.params
            if isinstance(param, click.Option) and param.is_flag
            for name in (*param.opts, *param.secondary_opts)
        }
        return super().parse_args(ctx, [normalized for arg in args if (normalized := _normalize_flag(arg, flags))])


def _normalize_flag(arg: str, flags: Container[str]) -> str:
    """Return the plain flag that ``--flag=value`` stands for, or "" to drop it. Return other arguments unchanged."""
    name, equals, value = arg.partition("=")
    if not equals or name not in flags:
        return arg
    if value in ("false", "none"):
        return "--no-wait" if name == "--wait" and "--no-wait" in flags else ""
    return name if value in ("true", "client", "server") else arg


class CommandWithForms(click.Command):
    """A command in which a flag selects another command with its own options, as in ``protect --from``."""

    def __init__(self, *args: Any, forms: Mapping[str, tuple[str, str]], **kwargs: Any) -> None:
        """Create the command. ``forms`` maps each such flag to the module and the attribute of its command."""
        super().__init__(*args, **kwargs)
        self.forms = {flag: LazyCommand(*location, summary="", section="") for flag, location in forms.items()}

    def select_form(self, args: list[str]) -> tuple[str, list[str]]:
        """Return the flag that selects a form, or "" if there is none, and the arguments without it."""
        with_value = {
            name
            for param in self.params
            if isinstance(param, click.Option) and not param.is_flag
            for name in param.opts
        }
        words = enumerate(takewhile(lambda word: word != "--", args))
        for index, word in words:
            flag, equals, value = word.partition("=")
            if flag in self.forms:
                return flag, [*args[:index], *([value] if equals else []), *args[index + 1 :]]
            if word in with_value:
                next(words, None)
        return "", args

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        flag, args = self.select_form(args)
        if flag:
            return self.forms[flag].load().make_context(f"{info_name} {flag}", args, parent, **extra)
        return super().make_context(info_name, args, parent, **extra)


class TableGroup(click.Group):
    """A group that loads the commands of a table lazily, and lists them in sections in the user's language."""

    def __init__(
        self,
        *args: Any,
        table: Mapping[str, LazyCommand],
        suggestions: Mapping[str, str] | None = None,
        footer: Sequence[str] = (),
        **kwargs: Any,
    ) -> None:
        """Create the group.

        ``suggestions`` maps command names of other tools to advice on the hasys equivalent. ``footer`` has the last
        paragraphs of the help.
        """
        super().__init__(*args, **kwargs)
        self.table, self.suggestions, self.footer = table, suggestions or {}, footer
        self.visible_commands = {name: entry for name, entry in table.items() if entry.is_visible}

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(dict.fromkeys((*self.table, *self.commands)))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        path = cmd_name if isinstance(self, LazyGroup) else f"{self.name} {cmd_name}"
        if platform_support.is_unavailable(path):
            return platform_support.refusing_command(path)
        entry = self.table.get(cmd_name)
        if entry and IS_WINDOWS:
            entry = replace(entry, module=platform_support.WINDOWS_MODULES.get(path, entry.module))
        return entry.load() if entry else super().get_command(ctx, cmd_name)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[click.shell_completion.CompletionItem]:
        """Complete command names from the table, which needs no imports, and then options."""
        from click.shell_completion import CompletionItem

        matches = {name: entry for name, entry in self.table.items() if name.startswith(incomplete)}
        visible = {name: entry for name, entry in matches.items() if entry.is_visible}
        return [
            *(CompletionItem(name, help=entry.summary) for name, entry in (visible or matches).items()),
            *click.Command.shell_complete(self, ctx, incomplete),
        ]

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if ctx.resilient_parsing:  # Shell completion must not fail on a typo.
            return super().resolve_command(ctx, args)
        if args[0] == "help" and "help" not in self.table:
            args = [*args[1:2], "--help"]
        if args[0] not in self.list_commands(ctx) and not args[0].startswith("-"):
            hint = self.suggestions.get(args[0])
            ctx.fail(
                msg("cli.no_such_command", "no such command: {command!r}", command=args[0])
                + (concat(": ", hint) if hint else self.suggest_command(args[0]))
            )
        return super().resolve_command(ctx, args)

    def suggest_command(self, name: str) -> str:
        """Return the end of an error message that names the most similar command, or "" if none is similar."""
        import difflib  # Only needed after a typo.

        known = {name: name for name in self.table} | (FORMER_COMMANDS if isinstance(self, LazyGroup) else {})
        for match in difflib.get_close_matches(name, known, n=1):
            return msg("cli.did_you_mean_command", "; did you mean {command!r}?", command=known[match])
        return ""

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the help in the user's language. Commands come first, because newcomers need them most."""
        self.format_usage(ctx, formatter)
        write_paragraph(formatter, self.help or "")
        visible = self.visible_commands
        name_width = max(map(len, visible))
        for section in dict.fromkeys(entry.section for entry in visible.values()):
            rows = [(name, entry.summary) for name, entry in visible.items() if entry.section == section]
            write_rows(formatter, section, rows, name_width)
        options = [record for parameter in self.params if (record := parameter.get_help_record(ctx))]
        options.append(("-h, --help", msg("help.help_option", "Show this message and exit.")))
        write_rows(formatter, msg("help.options", "Options"), options, max(len(name) for name, _ in options))
        for paragraph in self.footer:
            write_paragraph(formatter, paragraph)


class LazyGroup(TableGroup):
    """The root command group, which maps errors to exit statuses."""

    def main(
        self,
        args: Sequence[str] | None = None,
        prog_name: str | None = None,
        complete_var: str | None = None,
        standalone_mode: bool = True,
        **extra: Any,
    ) -> Any:
        """Run a command and exit with the documented status for its outcome."""
        try:
            result = super().main(args, prog_name, complete_var, standalone_mode=False, **extra)
        except HasysError as error:
            exit_with_error(error)
        except click.UsageError as error:
            message = _wrap_for_terminal(f"Error: {translate(_format_click_error(error), err=True)}")
            message = message.removeprefix("Error: ")
            click.UsageError(message, error.ctx).show()
            _exit(exit_codes.USAGE)
        except click.ClickException as error:
            _exit(exit_codes.REFUSED, _format_click_error(error))
        except click.Abort as abort:
            if isinstance(abort.__cause__, KeyboardInterrupt):
                _exit(exit_codes.INTERRUPTED)
            _exit(exit_codes.REFUSED, msg("cli.not_confirmed", "not confirmed; nothing was done"))
        except BrokenPipeError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            sys.exit(exit_codes.REFUSED)
        except OSError as error:
            exit_with_error(error)
        except Exception as error:
            if os.environ.get("HASYS_DEBUG"):
                raise
            if platform_support.is_missing_linux_feature(error):
                exit_with_error(needs_linux(msg("platform.this_command", "this command")))
            _exit(
                exit_codes.REFUSED,
                msg(
                    "cli.internal_error",
                    "internal error: {name}: {error}; set HASYS_DEBUG=1 for a traceback",
                    name=type(error).__name__,
                    error=error,
                ),
            )
        sys.exit(result if isinstance(result, int) else exit_codes.DONE)


def exit_with_error(error: HasysError | OSError) -> NoReturn:
    """Print the error and exit with the status that corresponds to it."""
    if isinstance(error, HasysError):
        _exit(exit_codes.exit_code_for(error), str(error))
    _exit(exit_codes.REFUSED, _format_os_error(error))


def _exit(status: int, message: str = "") -> NoReturn:
    if message:
        click.echo(_wrap_for_terminal(f"hasys: {translate(message, err=True)}"), err=True)
    sys.exit(status)


def _wrap_for_terminal(message: str) -> str:
    """Wrap a message at word boundaries if stderr is a terminal. Otherwise, leave its lines intact."""
    if not sys.stderr.isatty():
        return message
    from rich.console import Console
    from rich.text import Text

    from hasys.cli.output.tables import wrap_text

    width = Console(stderr=True).width
    lines = [line for text in message.split("\n") for line in wrap_text(Text(text), width, may_overflow=True)]
    return "\n".join(line.plain.rstrip() for line in lines)


def _format_click_error(error: click.ClickException) -> str:
    """Return a click error's message with its translation codes, which ``BadParameter.format_message`` loses."""
    if not isinstance(error, click.BadParameter) or isinstance(error, click.MissingParameter):
        return error.format_message()
    hint = error.param_hint or (error.param.get_error_hint(error.ctx) if error.param else None)
    if not hint:
        return msg("cli.invalid_value", t"Invalid value: {error.message}")
    parameter = hint if isinstance(hint, str) else " / ".join(map(repr, hint))
    return msg("cli.invalid_parameter", t"Invalid value for {parameter}: {error.message}")


def _format_os_error(error: OSError) -> str:
    return concat(error.filename, ": ", error.strerror) if error.filename else str(error.strerror or error)
