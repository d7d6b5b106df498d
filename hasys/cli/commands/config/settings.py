"""The commands ``hasys config show``, ``set`` and ``unset``."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import click
from rich.text import Text

from hasys.api.schema.kinds import KINDS, MEMBER_KINDS, Ref, find_kind, ref_of
from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.cli.cluster_connection import ClusterClient, run_even_alone, run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.config import cluster_targets, group_targets
from hasys.cli.commands.config.dialog import ChangeOptions, abridge
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import fetch_object_names, group_option
from hasys.cli.object_selection import parse_targets
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused, Unavailable
from hasys.model.farm_names import is_instance
from hasys.model.setting_changes import unknown_key
from hasys.workflows.group_settings.address import list_addresses

_CLUSTER = "cluster"
_group_option = group_option("The resource's group, if several groups have a resource of that name.")


def _complete_target(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in (_CLUSTER, *fetch_object_names(ctx, ["Group", "Node"])) if name.startswith(incomplete)]


def _change_options[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    dry_run = click.option("--dry-run", is_flag=True, help="Check and show the change, without making it.")
    yes = click.option("-y", "--yes", is_flag=True, help="Do not ask before a change that clients will notice.")
    timeout = timeout_option("5m", "for the change to take effect")
    return _group_option(dry_run(yes(timeout(output_option("text", "json")(context_option(command))))))  # type: ignore[return-value]


@click.command()
@click.argument("target", required=False, default="", shell_complete=_complete_target)
@click.argument("keys", metavar="[KEY]...", nargs=-1)
@_group_option
@output_option("text", "json")
@context_option
def show(target: str, keys: Sequence[str], group: str, output: str) -> None:
    """Show the settings of TARGET, or only some KEYs or sections.

    TARGET is a group, a node, 'cluster', or a resource or monitor as KIND/NAME. The default is the cluster. Change a
    value with 'hasys config set'.
    """
    name = target or _CLUSTER
    found = _resolve(name, group, is_read_only=True) if target else _CLUSTER
    settings, related = group_targets.show(found) if isinstance(found, Ref) else (cluster_targets.show(found), [])
    for key in keys:
        if not any(_is_within(setting.key, key) for setting in settings):
            raise unknown_key(name, key, [setting.key for setting in settings])
    settings = [setting for setting in settings if not keys or any(_is_within(setting.key, key) for key in keys)]
    if output == "json":
        items = [{"key": item.key, "value": item.value, "default": item.is_default} for item in settings]
        print_json({"target": name, "settings": items})
        return
    default = translate(msg("config.default_mark", "(default)"))
    values = (item.value if keys else abridge(item.value) for item in settings)
    rows = [
        (Text(item.key), Text.assemble(value or "-", (f" {default}" if value and item.is_default else "", "dim")))
        for item, value in zip(settings, values, strict=True)
    ]
    print_table(("KEY", "VALUE"), rows)
    if not target and not keys:
        with suppress(Unavailable):  # The list is only a hint, and the settings above need no majority.
            related = [ref.name for ref in run_even_alone(lambda cluster: _list(cluster, ("Group", "Node")))]
    if related and not keys:
        print_message(
            msg("config.related_targets", "These have settings of their own: {names}", names=", ".join(related))
        )


def _is_within(key: str, section: str) -> bool:
    return f"{key}.".startswith(f"{section}.")


@click.command("set")
@click.argument("target", shell_complete=_complete_target)
@click.argument("assignments", metavar="KEY=VALUE...", nargs=-1, required=True)
@_change_options
@multi_step(on_hangup="finish")
def set_(
    target: str, assignments: Sequence[str], group: str, dry_run: bool, yes: bool, timeout: float, output: str
) -> None:
    """Change settings of TARGET while the service runs.

    TARGET is a group, a node, 'cluster', or a resource or monitor as KIND/NAME. 'hasys config show TARGET' lists the
    keys. Separate the items of a list with commas. The command shows the old and the new values, and asks first if
    clients will notice the change.

    A group's key 'address' changes its virtual IP, also in its monitors and its module's answers. The new address must
    be free. The old one is removed when no program listens on it alone.
    """
    values: dict[str, str | None] = {}
    for assignment in assignments:
        key, equals, value = assignment.partition("=")
        if not (key and equals) or key in values:
            raise click.UsageError(
                msg(
                    "config.invalid_assignment",
                    "{value!r}: expected KEY=VALUE, without spaces and once for each key",
                    value=assignment,
                )
            )
        values[key] = value
    _change(target, group, values, ChangeOptions(dry_run, yes, timeout, output))


@click.command()
@click.argument("target", shell_complete=_complete_target)
@click.argument("keys", metavar="KEY...", nargs=-1, required=True)
@_change_options
@multi_step(on_hangup="finish")
def unset(target: str, keys: Sequence[str], group: str, dry_run: bool, yes: bool, timeout: float, output: str) -> None:
    """Return settings of TARGET to their defaults.

    A KEY can also name a whole section, such as failover.failback. In a group from a module that is included with
    hasys, the default is the module's value.
    """
    _change(target, group, dict.fromkeys(keys), ChangeOptions(dry_run, yes, timeout, output))


def _change(target: str, group: str, values: Mapping[str, str | None], options: ChangeOptions) -> None:
    if isinstance(found := _resolve(target, group), Ref):
        group_targets.change(found, values, options)
    else:
        cluster_targets.change(found, values, options)


def _resolve(target: str, group: str, *, is_read_only: bool = False) -> Ref | str:
    """Return the object that a target names, or else ``cluster`` or the name of a node."""
    try:
        ref = run_with_client(lambda cluster: _find(cluster, target, group))
    except Unavailable:
        if cluster_targets.is_target(target):
            return target
        if not is_read_only:
            raise
        ref = run_even_alone(lambda cluster: _find(cluster, target, group))
    if ref.kind in ("Cluster", "Node"):
        return _CLUSTER if ref.kind == "Cluster" else str(ref) if ref.name == _CLUSTER else ref.name
    if not KINDS[ref.kind].user_writable:
        raise Refused(msg("cli_edit.read_only_kind", t"objects of kind {ref.kind} cannot be edited"))
    return ref


async def _find(cluster: ClusterClient, target: str, group: str) -> Ref:
    prefix, slash, name = target.rpartition("/")
    if slash:  # GROUP/NAME or KIND/NAME. A group can be named like a kind, such as db.
        known = await _list(cluster, MEMBER_KINDS, prefix) if prefix.islower() else []
        if not known or (find_kind(prefix) is not None and all(ref.name != name for ref in known)):
            known = await _list(cluster, parse_targets([target])[0].kinds, group)
    else:
        known = await _list(cluster, ("Group", "Node", "Cluster") if name == _CLUSTER else ("Group", "Node"))
        if group or (name != _CLUSTER and all(ref.name != name for ref in known)):
            known = [*(() if group else known), *await _list(cluster, MEMBER_KINDS, group)]
    matches = [ref for ref in known if ref.name == name or (ref.kind, target) == ("Cluster", _CLUSTER)]
    if not matches:
        missing = msg("config.unknown_target", "there is no group, node or resource {name!r}", name=target)
        raise NotFound(missing + did_you_mean_suffix(name, {_CLUSTER, *(ref.name for ref in known)}))
    if len(matches) > 1:
        names = ", ".join(f"{ref} --group {ref.group}" if ref.group else str(ref) for ref in matches)
        raise Refused(
            msg("config.ambiguous_target", "{name!r} is ambiguous; use one of: {names}", name=target, names=names)
        )
    return matches[0]


async def _list(cluster: ClusterClient, kinds: Sequence[str], group: str = "") -> list[Ref]:
    objects = [obj for kind in kinds for obj in (await cluster.list(kind, group)).objects]
    # In the middle of a change of address, only a label of the old virtual IP has the name.
    refs = {*map(ref_of, objects), *list_addresses({ref_of(obj): obj for obj in objects})}
    return sorted(ref for ref in refs if not is_instance(ref.group or ref.name))
