"""The command ``hasys config import pacemaker``."""

from collections.abc import Callable, Sequence

import click

from hasys.api.schema.string_formats import check_label
from hasys.cli.output_translation import translate, warn
from hasys.features.migration.commands.import_input import read_own_input
from hasys.features.migration.importing import pacemaker
from hasys.features.migration.importing.pacemaker.installed_agents import find_pacemaker_commands, read_installed_agent
from hasys.features.migration.importing.result import ImportResult, to_comment_text
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused


def _validate_nodes(context: click.Context, parameter: click.Parameter, values: Sequence[str]) -> Sequence[str]:
    for value in values:
        if problem := check_label(value):
            raise click.BadParameter(problem)
    return values


def _parse_renames(context: click.Context, parameter: click.Parameter, values: Sequence[str]) -> dict[str, str]:
    pairs = [value.rpartition("=") for value in values]
    if not all(old for old, _, _ in pairs):
        raise click.BadParameter(msg("pacemaker_import.invalid_rename", "expected OLD=NEW"))
    _validate_nodes(context, parameter, [new for _, _, new in pairs])
    return {old: new for old, _, new in pairs}


def create_command(print_manifest: Callable[[ImportResult, str], None]) -> click.Command:
    """Return the command. ``print_manifest`` prints a result and the name of its input, as for every importer."""

    @click.command("pacemaker")
    @click.argument("file", metavar="FILE|-", type=click.Path())
    @click.option(
        "--node", "nodes", multiple=True, callback=_validate_nodes, metavar="NAME",
        help="A cluster node that may run the groups. Repeat for each node. The default is the nodes in FILE.",
    )  # fmt: skip
    @click.option(
        "--rename-node", "renamed", multiple=True, callback=_parse_renames, metavar="OLD=NEW",
        help="The name in hasys of a node in FILE. The default is its host name in lowercase. Can be repeated.",
    )  # fmt: skip
    @click.option(
        "--include-inactive", is_flag=True, help="Also import stopped and unmanaged resources, to start them."
    )
    @click.option("--strict", is_flag=True, help="Also fail if a stopped resource is left out.")
    @click.option(
        "--force", is_flag=True, help="Print manifests that behave differently. Correct them before you apply them."
    )
    def command(
        file: str, nodes: Sequence[str], renamed: dict[str, str], include_inactive: bool, strict: bool, force: bool
    ) -> None:
        """Import the configuration of a Pacemaker cluster.

        FILE is the output of 'cibadmin --query', 'pcs cluster cib' or 'crm configure show'. The command fails if a
        resource, fence device or mandatory setting cannot be translated. Passwords are never printed.
        """
        if strict and force:
            raise click.UsageError(msg("pacemaker_import.strict_with_force", "--strict and --force cannot be combined"))
        source = read_own_input(file)
        try:
            result = pacemaker.translate(
                source.text, nodes, renamed=renamed, include_inactive=include_inactive,
                read_agent=read_installed_agent, find_commands=find_pacemaker_commands,
            )  # fmt: skip
            is_unusable = not result.has_groups or (strict and bool(result.losses))
            if not (is_unusable or force):
                result.check_equivalent()
        except Refused as error:
            raise Refused(concat(source.name, ": ", error)) from None
        if is_unusable:
            for loss in result.losses:
                text = to_comment_text(translate(loss.describe(), err=True))
                warn(msg("cli_import.skipped", "not translated: {message}", message=text))
            raise Refused(
                _incomplete(source.name, result)
                if result.has_groups
                else msg("pacemaker_import.nothing", t"{source.name} has no resource that can be imported")
            )
        print_manifest(result, source.name)
        if result.losses:
            warn(_incomplete(source.name, result))

    return command


def _incomplete(name: str, result: pacemaker.PacemakerImport) -> str:
    return msg(
        "pacemaker_import.incomplete",
        "{name} is not imported completely; resources, fence devices or mandatory constraints left out: {count}",
        name=name,
        count=len(result.losses),
    )
