"""The ``hasys config import`` commands, which translate the configuration of other products into manifests."""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from hasys.api.schema import string_formats
from hasys.api.schema.manifest import load
from hasys.api.schema.offline_validation import check_offline
from hasys.cli.output_translation import translate, warn
from hasys.features.migration.commands import import_pacemaker
from hasys.features.migration.commands.import_input import DetectingGroup, ImportInput, read_input, read_own_input
from hasys.features.migration.importing import hasys_v5, keepalived, patroni, safekit, sources
from hasys.features.migration.importing.hasys_v5.installation import translate_installation
from hasys.features.migration.importing.keepalived.stop_script_detection import read_script_file
from hasys.features.migration.importing.patroni.server_checks import LocalServer
from hasys.features.migration.importing.result import (
    MAX_INPUT_CHARS,
    ImportResult,
    node_argument_error,
    to_comment_text,
)
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.portable import IS_WINDOWS

_SAMPLE_LINES = 10
"""The number of untranslated lines that are shown for a file from which nothing could be imported."""


def _validate_nodes(context: click.Context, parameter: click.Parameter, values: Sequence[str]) -> Sequence[str]:
    for value in values:
        if problem := node_argument_error(value):
            raise click.BadParameter(problem)
    return values


def _validate_addresses(
    context: click.Context, parameter: click.Parameter, value: Sequence[str] | str
) -> Sequence[str] | str:
    for address in filter(None, [value] if isinstance(value, str) else value):
        if problem := string_formats.check_ip_prefix(address):
            raise click.BadParameter(problem)
    return value


def _parse_macros(context: click.Context, parameter: click.Parameter, values: Sequence[str]) -> dict[str, str]:
    if not all("=" in value for value in values):
        raise click.BadParameter(msg("cli_import.invalid_macro", "expected NAME=VALUE"))
    return {name: text for name, _, text in (value.partition("=") for value in values)}


def _require_listed_node(option: str, node: str, nodes: Sequence[str]) -> None:
    if node and node not in (argument.partition("=")[0] for argument in nodes):
        raise click.UsageError(msg("cli_import.unlisted_node", t"{option} must be one of the nodes that --node names"))


def _common_options[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    node_option = click.option(
        "--node", "nodes", multiple=True, required=True, callback=_validate_nodes, metavar="NAME[=PRIORITY]",
        help="A cluster node that may run the groups. Repeat for each node, starting with the preferred one.",
    )  # fmt: skip
    return click.argument("file", metavar="FILE|DIR|-", type=click.Path())(node_option(command))


@click.group("import", cls=DetectingGroup, subcommand_metavar="[COMMAND] FILE|DIR|- [ARGS]...")
def import_() -> None:
    """Translate another product's configuration into manifests.

    The manifests are printed and not applied. Settings that could not be translated are listed in a comment at the top
    and on stderr. Check the result with 'hasys apply --dry-run -f FILE'.

    Without a command, the product is detected from the file or directory, and the options of its command apply.

    The recommended way to protect a service is 'hasys protect'. Use this command only to migrate from another product.
    """


@import_.command("keepalived")
@_common_options
def keepalived_(file: str, nodes: Sequence[str]) -> None:
    """Import a keepalived.conf.

    FILE must be the configuration of the first node that you name. Its VRRP instances become groups with their
    addresses.
    """
    name, text = _read_input(file)
    result = keepalived.translate(text, nodes, read_script_file, path=None if file == "-" else Path(name))
    if not result.objects:
        _report_untranslated(result.skipped[:_SAMPLE_LINES])
        raise Refused(
            msg(
                "cli_import.no_keepalived_instance",
                t"{name} has no usable vrrp_instance or virtual_server, so nothing was imported; name a "
                t"keepalived.conf, or the file that it includes",
            )
        )
    if not keepalived.has_service(result):
        _report_untranslated(result.skipped)
        raise Refused(
            msg(
                "cli_import.no_keepalived_address",
                t"{name} has no virtual address that can be imported; correct its virtual_ipaddress blocks",
            )
        )
    with _naming_source(name):
        result.check_equivalent()
    _print_manifest(result, name)


@import_.command("hasys-v5")
@_common_options
@click.option("--group", default="ha-group", show_default=True, metavar="NAME", help="Name of the group.")
@click.option("--cluster", default="", metavar="NAME", help="Name of the cluster. Needed to set its timing profile.")
@click.option("--device", default="", metavar="PATH", help="Device of the shared disk. Use with --mount-point.")
@click.option("--mount-point", default="", metavar="PATH", help="Mount point of the shared disk.")
@click.option("--script-dir", default="", metavar="PATH", help="Location of DIR on the nodes, if you import a copy.")
def hasys_v5_(
    file: str, nodes: Sequence[str], group: str, cluster: str, device: str, mount_point: str, script_dir: str
) -> None:  # fmt: skip
    """Import the settings of HA_SYS.

    Name its hasys_variable_opt.sh, or the directory with that file and your start and stop scripts. Every file is
    parsed and never executed.
    """
    options = hasys_v5.ImportOptions(group, nodes, cluster, device, mount_point)
    source = read_own_input(file)
    if source.files is not None:
        directory = _script_directory(Path(file), script_dir)
        with _naming_source(source.name):
            result = translate_installation(source.files, directory, options)
        _print_manifest(result, source.name)
        return
    name, text = _read_input(file)
    if not hasys_v5.is_settings_file(text):
        raise Refused(
            msg(
                "cli_import.no_hasys_variables",
                t"{name} sets no HA_SYS variable, so nothing was imported; specify the file hasys_variable_opt.sh",
            )
        )
    _print_manifest(hasys_v5.translate(text, options), name)


@import_.command("patroni")
@_common_options
@click.option("--dynamic", default="", metavar="FILE|-", help="The output of 'patronictl show-config'.")
@click.option("--leader", default="", metavar="NODE", help="The node that runs Patroni's leader. Its data is used.")
@click.option("--group", default="", metavar="NAME", help="Name of the group. The default is Patroni's scope.")
@click.option("--data-dir", default="", metavar="PATH", help="The data directory, if the file does not name it.")
@click.option(
    "--address", default="", callback=_validate_addresses, metavar="ADDRESS/PREFIX",
    help="A virtual IP for the primary."
)  # fmt: skip
@click.option(
    "--primary-role", type=click.Choice(["primary", "master"]), default="primary", show_default=True,
    help="The role that callbacks receive. Patroni 3 and earlier pass master.",
)  # fmt: skip
def patroni_(
    file: str, nodes: Sequence[str], dynamic: str, leader: str, group: str, data_dir: str, address: str,
    primary_role: str,
) -> None:  # fmt: skip
    """Import a patroni.yml.

    The cluster becomes a group that uses the existing data directories and keeps its replication mode. Passwords are
    never printed.
    """
    _require_listed_node("--leader", leader, nodes)
    name, text = _read_input(file)
    dynamic_text = _single_text(read_input(click.get_current_context(), dynamic)) if dynamic else None
    with _naming_source(name):
        result = patroni.translate(
            text, nodes, dynamic=dynamic_text, group=group, data_dir=data_dir, address=address, leader=leader,
            primary_role=primary_role, find_server=_find_patroni_server,
        )  # fmt: skip
    _print_manifest(result, name)


def _find_patroni_server(name: str, data_dir: str) -> LocalServer | None:
    if IS_WINDOWS:
        return None
    from hasys.features.migration.adoption.patroni.local_server import find_local_server

    return find_local_server(name, data_dir)


@import_.command("safekit")
@_common_options
@click.option("--primary", default="", metavar="NODE", help="The node that is SafeKit's primary. Its files are used.")
@click.option("--group", default="", metavar="NAME", help="Name of the group. The default is the name of the module.")
@click.option(
    "--address", "addresses", multiple=True, callback=_validate_addresses, metavar="ADDRESS/PREFIX",
    help="A virtual IP with its prefix length. It also replaces a host name or an empty address. Can be repeated.",
)  # fmt: skip
@click.option(
    "--set", "macros", multiple=True, callback=_parse_macros, metavar="NAME=VALUE",
    help="The value of a macro. Can be repeated.",
)  # fmt: skip
@click.option("--script-dir", default="", metavar="PATH", help="Directory of the module's scripts on the nodes.")
def safekit_(
    file: str, nodes: Sequence[str], primary: str, group: str, addresses: Sequence[str], macros: dict[str, str],
    script_dir: str,
) -> None:  # fmt: skip
    """Import a module of SafeKit.

    Name the directory of the module, its .safe archive, or only its userconfig.xml. Scripts are parsed and never
    executed.
    """
    _require_listed_node("--primary", primary, nodes)
    source, path = read_own_input(file), Path(os.path.abspath(file))
    files = source.files
    if path.parts[-2:] == ("conf", safekit.CONFIG_FILE):
        path = path.parents[1]
        files = sources.read_directory(path) if (path / "bin").is_dir() else None
    module = path.name if path.is_dir() else path.stem
    if file == "-" or module in ("", "userconfig"):
        module = group or "module"
    if script_dir or (path / "bin").is_dir():
        script_dir = os.path.abspath(script_dir or path / "bin")
    options = safekit.ImportOptions(nodes, module, group, primary, addresses, macros, script_dir)
    with _naming_source(source.name):
        if files is None:
            result = safekit.translate(_single_text(source), options)
        else:
            result = safekit.translate_module(files, options)
    _print_manifest(result, source.name)


def _script_directory(path: Path, script_dir: str) -> str:
    """Return the directory that has the scripts of an HA_SYS installation on the nodes."""
    if not (script_dir or path.is_dir()):
        raise click.UsageError(msg("cli_import.script_dir_required", "an archive needs --script-dir"))
    return os.path.abspath(script_dir or path)


@contextmanager
def _naming_source(name: str) -> Iterator[None]:
    """Put the name of the input before the reason why an importer refuses it."""
    try:
        yield
    except Refused as error:
        raise Refused(concat(name, ": ", error)) from None


def _read_input(file: str) -> tuple[str, str]:
    """Return the name and text of the input. Raise ``Refused`` unless it is one readable file within the size limit."""
    source = read_own_input(file)
    return source.name, _single_text(source)


def _single_text(source: ImportInput) -> str:
    if source.files is not None or len(source.text) > MAX_INPUT_CHARS:
        raise Refused(
            msg(
                "cli_import.invalid_input",
                "{file}: expected one settings file of at most {limit} KiB",
                file=source.name,
                limit=MAX_INPUT_CHARS >> 10,
            )
        )
    return source.text


def _report_untranslated(untranslated: Sequence[str]) -> None:
    for line in untranslated:
        warn(msg("cli_import.skipped", "not translated: {message}", message=to_comment_text(translate(line, err=True))))


def _print_manifest(result: ImportResult, source: str) -> None:
    """Print the manifest, and the importer's warnings on stderr.

    Raises ``Refused`` if the result is not a valid manifest, which indicates a bug in the importer or an invalid name
    on the command line.
    """
    manifest = result.render_manifest(source)
    manifests = load([("generated manifest", manifest)])
    _report_untranslated(result.skipped)
    for line in result.notes:
        warn(
            msg(
                "cli_import.behavior_differs",
                "behavior change: {message}",
                message=to_comment_text(translate(line, err=True)),
            )
        )
    for line in result.advice:
        warn(to_comment_text(line))
    for fault in check_offline(manifests.objects).faults:
        warn(
            msg("cli_import.needs_correction", "correct before applying: {fault}", fault=manifests.format_fault(fault))
        )
    click.echo(manifest, nl=False)


import_.add_command(import_pacemaker.create_command(_print_manifest))
