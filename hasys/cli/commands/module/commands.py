"""The ``hasys module`` commands: install and upgrade modules, and write, test and distribute them."""

import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from hasys.api.schema.manifest import Manifests
from hasys.cli.cluster_connection import run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option, current_cluster_dir
from hasys.cli.commands.apply import ApplyRequest
from hasys.cli.commands.module import parameters, sources
from hasys.cli.commands.module.plan_summary import print_install_summary, print_restart_notice
from hasys.cli.commands.module.proposal_report import (
    ProposalReport,
    keep_settings_option,
    proposal_options,
    report_proposal,
)
from hasys.cli.commands.module.sources import localized
from hasys.cli.commands.new.display_name_option import display_name_option, with_display_name
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.feature_table import PLAN_MODULE_SETTINGS
from hasys.cli.interrupts import multi_step
from hasys.cli.output.printing import print_message, print_table
from hasys.cli.output_translation import echo, translate, warn
from hasys.cli.site_address_option import site_address_option
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.modules import builtin, signed_archive, templates
from hasys.modules.builtin import builtin_modules
from hasys.modules.definition import Module
from hasys.modules.test_spec import parse_tests
from hasys.modules.test_spec import values_for_test as lab_values
from hasys.node.address import complete_address, list_local_addresses
from hasys.util.files import PUBLIC_MODE, create_and_sync_file
from hasys.workflows.installation.modules import (
    SITE_ADDRESS_KEY,
    check_requirements,
    execute_install,
    installed_module,
    load_manifest,
    manifests_to_apply,
    plan_install,
    render_requirements,
    select_nodes_and_saved_values,
    validate_plan,
)
lazy from hasys.cli.commands.module.module_test import run_tests  # only this command needs the lab


def _complete_module_name(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in builtin.builtin_modules() if name.startswith(incomplete)]


@click.group("module")
def module() -> None:
    """Make a service highly available from a few parameters.

    A module is a template for one kind of service. For a running systemd service, start with 'hasys protect', which
    uses a module where one fits. See 'hasys help protect-a-service'.
    """


@module.command("list")
def list_modules() -> None:
    """List the modules that ship with hasys."""
    rows = [
        (definition.name, localized(definition.title), "yes" if definition.proven else "no")
        for definition in builtin.builtin_modules().values()
    ]
    print_table(("MODULE", "PROTECTS", "TESTED"), rows)
    print_message(
        msg(
            "cli_module.tested_legend",
            "TESTED: the real program was killed, moved and powered off; the other modules are based on the "
            "program's documentation",
        )
    )


@module.command()
@click.argument("name", metavar="MODULE", shell_complete=_complete_module_name)
def show(name: str) -> None:
    """Show a module's description and parameters."""
    definition = sources.load_module(name, None)
    print_message(f"{definition.name} {definition.version}: {localized(definition.title)}")
    if definition.about:
        print_message(localized(definition.about))
    rows = []
    for parameter in definition.parameters:
        condition = parameter.describe_condition()
        kind = "|".join(parameter.standard_choices) or parameter.type
        necessity = "conditional" if condition else "required"
        default = (
            "auto-detected"
            if parameter.find and not parameter.optional
            else parameter.standard_value(parameter.default) or ("-" if parameter.optional else necessity)
        )
        meaning = localized(parameter.title)
        if condition:
            meaning += " " + translate(msg("cli_module.only_with", t"(only with {condition})"))
        rows.append((parameter.standard_name, kind, default, meaning))
    print_table(("PARAMETER", "TYPE", "DEFAULT", "MEANING"), rows)


@click.command()
@click.argument("name", metavar="MODULE|DIRECTORY|FILE", shell_complete=_complete_module_name)
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=ANSWER",
    help="Set a module parameter. Missing parameters are prompted for. Can be repeated.",
)
@click.option("--address", default="", metavar="ADDRESS", help="Unused address for the clients, such as 192.0.2.120.")
@site_address_option
@click.option("--group", default="", metavar="NAME", help="Name of the group. Default: the module's name.")
@display_name_option
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="NODE",
    help="A server to run on. Repeat for each, starting with the preferred one. Default: all servers.",
)
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Write the manifest to FILE instead of applying it.",
)
@click.option(
    "--key",
    default="",
    metavar="FINGERPRINT",
    help="Fingerprint of the key that signed the module file. The key is trusted from now on.",
)
@keep_settings_option
@click.option("--dry-run", is_flag=True, help="Check the servers and show the proposal, without changing anything.")
@click.option("-y", "--yes", is_flag=True, help="Apply without asking for confirmation.")
@proposal_options
@timeout_option("5m", "until everything is running")
@context_option
@multi_step(on_hangup="interrupt")
def install(
    name: str, settings: Sequence[str], elsewhere: Sequence[str], group: str, display_name: str, nodes: Sequence[str],
    out: Path | None, key: str, dry_run: bool, yes: bool, output: str, expect: str, timeout: float, address: str,
    keep_settings: bool,
) -> None:  # fmt: skip
    """Make a service highly available with a module.

    Prompts for missing parameters, checks that every server is ready, shows what will happen, and applies it. The
    service is restarted, and is given back if the installation fails. Run this command on the server that currently
    has the service.

    'hasys module list' shows the modules. For a running systemd service, 'hasys protect' needs only an address. See
    'hasys help protect-a-service'.
    """
    if address:
        if any(setting.startswith("address=") for setting in settings):
            raise click.UsageError(
                msg("cli_module.two_addresses", "--address and --set address=... cannot be combined")
            )
        settings = [*settings, f"address={complete_address(address, list_local_addresses())}"]
    definition = sources.load_module(name, partial(_confirm_trust_in_signer, key))
    with report_proposal(output, expect, dry_run=dry_run) as report:
        _install(
            definition, group or definition.name, settings, elsewhere, nodes, out, report, dry_run=dry_run, yes=yes,
            timeout=timeout, is_upgrade=False, display_name=display_name, keeps_settings=keep_settings,
            source="" if definition is builtin_modules().get(name) else os.path.abspath(name),
        )  # fmt: skip


@module.command()
@click.argument("group", metavar="GROUP")
@click.option(
    "--set", "settings", multiple=True, metavar="NAME=ANSWER", help="Change a module parameter. Can be repeated."
)
@site_address_option
@click.option(
    "--from",
    "name",
    default="",
    metavar="DIRECTORY|FILE",
    help="Directory or file of the module, if it is not included with hasys.",
)
@click.option(
    "--key",
    default="",
    metavar="FINGERPRINT",
    help="Fingerprint of the key that signed the module file. The key is trusted from now on.",
)
@click.option("--dry-run", is_flag=True, help="Check the servers and show the proposal, without changing anything.")
@click.option("-y", "--yes", is_flag=True, help="Apply without asking for confirmation.")
@proposal_options
@timeout_option("5m", "until everything is running")
@context_option
@multi_step(on_hangup="finish")
def upgrade(
    group: str, settings: Sequence[str], elsewhere: Sequence[str], name: str, key: str, dry_run: bool, yes: bool,
    output: str, expect: str, timeout: float,
) -> None:  # fmt: skip
    """Upgrade a group to the current version of its module.

    Use --set to change parameters. Only new parameters are prompted for. The resources and monitors that you added
    are kept, and so are the settings of the group that the module does not define.
    """
    installed = run_with_client(lambda cluster: installed_module(cluster, group))
    if not installed.name:
        raise Refused(
            msg(
                "cli_module.group_has_no_module",
                t"group {group} was not created from a module; edit its manifest instead: 'hasys config get group "
                t"{group} -o yaml'",
            )
        )
    definition = sources.load_module(name or installed.name, partial(_confirm_trust_in_signer, key))
    if definition.name != installed.name:
        raise Refused(
            msg(
                "cli_module.different_module",
                "group {group} was created from module {installed}, not from {module}",
                group=group,
                installed=installed.name,
                module=definition.name,
            )
        )
    with report_proposal(output, expect, dry_run=dry_run) as report:
        _install(
            definition, group, settings, elsewhere, (), None, report, dry_run=dry_run, yes=yes, timeout=timeout,
            is_upgrade=True,
        )  # fmt: skip


@module.command("new")
@click.argument("folder", type=click.Path(path_type=Path), metavar="DIRECTORY")
def new_module(folder: Path) -> None:
    """Create an example module as a starting point for your own."""
    if folder.exists():
        raise Refused(
            msg("cli_module.directory_exists", "{path} already exists; choose another directory", path=folder)
        )
    shutil.copytree(builtin.LIBRARY_DIR / "mirror", folder)
    module_file = folder / "module.yaml"
    text = module_file.read_text("utf-8").replace("name: mirror", f"name: {folder.name}", 1)
    module_file.write_text(text.replace("proven: true\n", ""), "utf-8")
    print_message(
        msg(
            "cli_module.example_created",
            "{path}: read module.yaml and objects.yaml, then run: hasys module check {path}",
            path=shell_word(folder),
        )
    )


@module.command()
@click.argument("name", metavar="MODULE|DIRECTORY", shell_complete=_complete_module_name)
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=ANSWER",
    help="Set a parameter that the module's test does not set. Can be repeated.",
)
@click.option(
    "--times", type=click.IntRange(0), default=1, show_default=True, metavar="N",
    help="Number of times to inject each fault. With 0, only the module's files are validated.",
)  # fmt: skip
def check(name: str, settings: Sequence[str], times: int) -> int:
    """Validate a module's objects and run its test.

    The test installs the service on two servers simulated with namespaces on this computer, as described in test.yaml,
    and needs root. While a client writes, the service is killed, moved, and loses its server. The exit status is 1 if
    the module is invalid or data was lost.
    """
    definition = sources.load_module(name, None)
    tests = parse_tests(definition)
    explicit = parameters.parse_set_arguments(settings, definition)
    for test in tests or (None,):
        test_values = lab_values(definition, test) if test else {}
        values = parameters.resolve_values(
            definition, {**test_values, **explicit}, {}, definition.name, interactive=False
        )
        manifests = _render_objects(definition, values, definition.name, ["n1", "n2"])
        print_message(
            msg("cli_module.valid", "{name}: {count} objects, no errors", name=name, count=len(manifests.objects))
        )
    if not times or not tests:
        return 0
    source = name if name in builtin.builtin_modules() else str(Path(name).resolve())
    return run_tests(definition, source, [replace(test, set={**test.set, **explicit}) for test in tests], times)


@module.command()
@click.argument("folder", type=click.Path(path_type=Path, exists=True, file_okay=False), metavar="DIRECTORY")
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File to write. Default: NAME-VERSION.hasys.",
)
@context_option
def pack(folder: Path, out: Path | None) -> None:
    """Package a module as a signed file for distribution."""
    files = signed_archive.read_module_files(folder)
    definition = builtin.parse_with_parts(files, str(folder))
    key = signed_archive.load_or_create_key(current_cluster_dir() / "module.key")
    file = out or Path(f"{definition.name}-{definition.version}.hasys")
    if file.exists():
        raise Refused(msg("cli_module.file_exists", "{path} already exists; choose another --save-to", path=file))
    create_and_sync_file(file, signed_archive.pack(files, key), PUBLIC_MODE)
    print_message(
        msg(
            "cli_module.signed",
            "{path}: signed by {fingerprint}",
            path=file,
            fingerprint=signed_archive.fingerprint(key.public_key().public_bytes_raw()),
        )
    )
    print_message(
        msg(
            "cli_module.share_fingerprint",
            "  send this fingerprint to the module's users, through a different channel than the file",
        )
    )


def _confirm_trust_in_signer(expected: str, module_name: str, signer: str) -> bool:
    """Return whether the user trusts the signer of a module to run commands here.

    ``expected`` is the fingerprint given with ``--key``. Without one, the user is prompted if possible.
    """
    if expected or not parameters.can_prompt():
        return expected.replace(" ", "") == signer.replace(" ", "")
    return click.confirm(
        translate(
            msg(
                "cli_module.confirm_signer",
                "{module} is signed by {fingerprint}. Is that its author's key?",
                module=module_name,
                fingerprint=signer,
            )
        )
    )


def _install(
    definition: Module, group: str, settings: Sequence[str], site_addresses: Sequence[str],
    requested_nodes: Sequence[str], out: Path | None, report: ProposalReport, *, dry_run: bool, yes: bool,
    timeout: float, is_upgrade: bool, display_name: str = "", source: str = "", keeps_settings: bool = False,
) -> None:  # fmt: skip
    """Collect the parameters, check and prepare the servers, and apply the manifest or write it to ``out``."""
    if out is not None and out.exists():
        raise Refused(msg("cli_module.file_exists", "{path} already exists; choose another --save-to", path=out))
    local_node = "" if requested_nodes or is_upgrade else local_node_name()
    nodes, saved = run_with_client(
        lambda cluster: select_nodes_and_saved_values(
            cluster, group, requested_nodes, local_node, is_upgrade=is_upgrade
        )
    )
    explicit = parameters.parse_set_arguments(settings, definition)
    values = parameters.resolve_values(
        definition, explicit, saved, group, interactive=parameters.can_prompt() and not yes,
        before_prompt=_early_requirement_check(definition, group, nodes, {**saved, **explicit}),
    )  # fmt: skip
    site_addresses = site_addresses or saved.get(SITE_ADDRESS_KEY, "").split()
    plan = run_with_client(
        lambda cluster: plan_install(
            cluster, definition, group, nodes, values, site_addresses=site_addresses, is_upgrade=is_upgrade,
            manifest_only=out is not None, on_progress=print_message,
        )
    )  # fmt: skip
    plan = replace(
        plan, manifest=with_display_name(plan.manifest, display_name), display_name=display_name, source=source
    )
    objects = load_manifest(definition, plan.manifest).objects
    report.propose(plan.manifest, objects, plan.values)
    plan_settings = None if is_upgrade or out is not None else PLAN_MODULE_SETTINGS.find()
    change_settings = plan_settings(plan, objects, report, keeps_settings) if plan_settings else nullcontext
    report.seal()
    report.preparation, report.restart_on = list(plan.steps), plan.restart_on
    if plan.addresses is not None:
        plan.addresses.report_site_address_hints(echo)
    for line in plan.warnings:
        report.warn(line)
    if out is not None:
        create_and_sync_file(out, plan.manifest, PUBLIC_MODE)
        for step in plan.steps:
            print_message(msg("cli_module.step_on_every_server", t"  on every server: {step}"))
        print_message(msg("cli_module.now_apply", "  now: hasys apply -f {path} --wait", path=shell_word(out)))
        return
    manifests = run_with_client(lambda cluster: manifests_to_apply(cluster, plan))
    # Dry-run even with --yes: a rejection by the cluster must be known before any service is stopped.
    if is_upgrade and (dry_run or not yes):
        request = ApplyRequest(manifests, dry_run=True, prune=bool(plan.obsolete), wait=False, timeout=timeout)
        run_with_client(request.run_with_text_output)
        report.changes = run_with_client(request.preview) if dry_run else []
    else:
        run_with_client(lambda cluster: validate_plan(cluster, plan, timeout))
    print_restart_notice(plan, group)
    if (dry_run or not yes) and not is_upgrade:
        print_install_summary(plan, group, manifests)
    if dry_run:
        return
    if not yes:
        _confirm()
    with change_settings():
        run_with_client(
            lambda cluster: execute_install(
                cluster, plan, timeout, dry_run_first=False, on_progress=print_message, on_applied=click.echo,
                on_warning=warn,
            )
        )  # fmt: skip
    if definition.notes:
        print_message(localized(templates.render_post_install_notes(definition, plan.values, group)))


def _early_requirement_check(
    definition: Module, group: str, nodes: Sequence[str], given: Mapping[str, str]
) -> Callable[[Mapping[str, str]], None]:
    """Return a function that checks each requirement as soon as the answers on which it depends are known."""
    checked: set[str] = set()

    def check(answers: Mapping[str, str]) -> None:
        known = {**given, **answers}
        unanswered = {parameter.name for parameter in definition.parameters} - known.keys()
        ready = render_requirements(definition, known, group, unanswered)
        if requirements := {command: advice for command, advice in ready.items() if command not in checked}:
            run_with_client(lambda cluster: check_requirements(cluster, nodes, requirements))
            checked.update(requirements)

    return check


def _confirm() -> None:
    if not parameters.can_prompt():
        raise Refused(msg("cli_module.not_confirmed", "nothing was changed; add --yes to apply it"))
    click.confirm(translate(msg("cli_module.confirm_apply", "Apply this?")), default=True, abort=True)


def _render_objects(definition: Module, values: dict[str, str], group: str, nodes: Sequence[str]) -> Manifests:
    return load_manifest(definition, templates.render_manifest(definition, values, group, nodes))
