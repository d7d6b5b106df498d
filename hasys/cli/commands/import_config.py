"""The ``hasys import`` commands, which translate the configuration of other products into manifests."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import click

from hasys.api.schema.manifest import load
from hasys.cli.cluster_context_selection import CommandFunction
from hasys.cli.manifest_sources import read_manifest_files
from hasys.cli.output_translation import translate, warn
from hasys.importing import hasys_v5, keepalived
from hasys.importing.result import MAX_INPUT_CHARS, ImportResult, node_argument_error, to_comment_text
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_SAMPLE_LINES = 10
"""The number of untranslated lines that are shown for a file from which nothing could be imported."""


def _validate_nodes(context: click.Context, parameter: click.Parameter, values: Sequence[str]) -> Sequence[str]:
    for value in values:
        if problem := node_argument_error(value):
            raise click.BadParameter(problem)
    return values


def _common_options(command: CommandFunction) -> CommandFunction:
    node_option = click.option(
        "--node", "nodes", multiple=True, required=True, callback=_validate_nodes, metavar="NAME[=PRIORITY]",
        help="A cluster node that may run the groups. Repeat for each node, starting with the preferred one.",
    )  # fmt: skip
    return click.argument("file", metavar="FILE|-", type=click.Path())(node_option(command))


@click.group("import")
def import_() -> None:
    """Translate another product's configuration into manifests.

    The manifests are printed and not applied. Settings that could not be translated are listed in a comment at the top
    and on stderr. Check the result with 'hasys apply --dry-run -f FILE'.

    The recommended way to protect a service is 'hasys protect'. Use this command only to migrate a configuration
    from keepalived or HA_SYS.
    """


@import_.command("keepalived")
@_common_options
def keepalived_(file: str, nodes: Sequence[str]) -> None:
    """Import a keepalived.conf.

    FILE must be the configuration of the first node that you name. Its VRRP instances become groups with their
    addresses.
    """
    name, text = _read_input(file)
    result = keepalived.translate(text, nodes, _read_script, path=None if file == "-" else Path(name))
    if not result.objects:
        _report_untranslated(result.skipped[:_SAMPLE_LINES])
        raise Refused(
            msg(
                "cli_import.no_keepalived_instance",
                "{name} has no usable vrrp_instance or virtual_server, so nothing was imported; name a "
                "keepalived.conf, or the file that it includes",
                name=name,
            )
        )
    _print_manifest(result, name)


@import_.command("hasys-v5")
@_common_options
@click.option("--group", default="ha-group", show_default=True, metavar="NAME", help="Name of the group.")
@click.option("--cluster", default="", metavar="NAME", help="Name of the cluster. Needed to set its timing profile.")
@click.option("--device", default="", metavar="PATH", help="Device of the shared disk. Use with --mount-point.")
@click.option("--mount-point", default="", metavar="PATH", help="Mount point of the shared disk.")
def hasys_v5_(
    file: str, nodes: Sequence[str], group: str, cluster: str, device: str, mount_point: str
) -> None:  # fmt: skip
    """Import the settings of HA_SYS.

    FILE is its hasys_variable_opt.sh. The file is parsed and never executed.
    """
    name, text = _read_input(file)
    if not hasys_v5.is_settings_file(text):
        raise Refused(
            msg(
                "cli_import.no_hasys_variables",
                "{name} sets no HA_SYS variable, so nothing was imported; specify the file hasys_variable_opt.sh",
                name=name,
            )
        )
    options = hasys_v5.ImportOptions(group, nodes, cluster, device, mount_point)
    _print_manifest(hasys_v5.translate(text, options), name)


def _read_input(file: str) -> tuple[str, str]:
    """Return the name and text of the input. Raise ``Refused`` unless it is one readable file within the size limit."""
    inputs = read_manifest_files([file])
    name, text = inputs[0]
    if len(inputs) > 1 or len(text) > MAX_INPUT_CHARS:
        raise Refused(
            msg(
                "cli_import.invalid_input",
                "{file}: expected one settings file of at most {limit} KiB",
                file=file,
                limit=MAX_INPUT_CHARS >> 10,
            )
        )
    return name, text


def _read_script(path: str) -> str | None:
    """Implement :data:`hasys.importing.keepalived.stop_script_detection.ScriptReader`. Devices and pipes are never
    opened.
    """
    try:
        if not Path(path).is_file():
            return None
        with Path(path).open("rb") as file:
            data = file.read(MAX_INPUT_CHARS)
    except (OSError, ValueError):
        return None
    return "" if b"\0" in data else data.decode("utf-8", "replace")


def _report_untranslated(untranslated: Sequence[str]) -> None:
    for line in untranslated:
        warn(msg("cli_import.skipped", "not translated: {message}", message=to_comment_text(translate(line, err=True))))


def _print_manifest(result: ImportResult, source: str) -> None:
    """Print the manifest, and the importer's warnings on stderr.

    Raises ``Refused`` if the result is not a valid manifest, which indicates a bug in the importer or an invalid name
    on the command line.
    """
    manifest = result.render_manifest(source)
    load([("generated manifest", manifest)])
    _report_untranslated(result.skipped)
    for line in result.notes:
        warn(
            msg(
                "cli_import.behavior_differs",
                "behavior change: {message}",
                message=to_comment_text(translate(line, err=True)),
            )
        )
    click.echo(manifest, nl=False)
