"""Show and change the settings of a group, a resource or a monitor.

A group's key is ``address``, an answer to its module, or one of its fields, in that order. A field that a later version
adds therefore never hides an answer. The prefix ``spec.`` always selects a field.
"""

import re
import sys
from collections.abc import Iterable, Mapping
from contextlib import redirect_stdout, suppress

from hasys.api.schema import field_paths
from hasys.api.schema.kinds import MEMBER_KINDS, Ref, ref_of
from hasys.api.schema.manifest import Manifests
from hasys.api.schema.redaction import HIDDEN
from hasys.cli.cluster_connection import ClusterClient, run_even_alone, run_with_client
from hasys.cli.commands.config.dialog import ChangeOptions
from hasys.cli.commands.module import parameters
from hasys.cli.commands.module.plan_summary import describe_upgrade_restart
from hasys.cli.output_translation import warn
from hasys.model import terms
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.model.setting_changes import Setting, SettingChange
from hasys.modules.builtin import builtin_modules
from hasys.v1 import objects_pb2 as pb
from hasys.workflows import tracking
from hasys.workflows.group_settings import address
from hasys.workflows.group_settings.address_edits import Objects
from hasys.workflows.group_settings.fields import (
    NO_RESTART,
    change_fields,
    check_on_nodes,
    describe_disruptions,
    store_objects,
)
from hasys.workflows.installation import modules
from hasys.workflows.manifests.apply import fetch_stored_objects
from hasys.workflows.manifests.ocf_check import check_ocf_resources
from hasys.workflows.manifests.warnings import find_warnings
from hasys.workflows.wait import wait_until_running

ADDRESS = "address"
_FIXED_ANSWERS = ("unit", "folder", "data", "device", "resource", "cluster")
"""The answers that say which service this is, and where its data is."""
_SECRET_KEY = re.compile(r"(pass(wd|word|phrase)?|secret|token)$", re.IGNORECASE)


def show(ref: Ref) -> tuple[list[Setting], list[str]]:
    """Return the settings of an object, and the members of a group."""
    objects = run_even_alone(lambda cluster: _list_objects(cluster, ref))
    obj, settings = _require(objects, ref), {}
    if ref.kind == "Group":
        settings = {key: Setting(key, _conceal(key, value)) for key, value in _read_answers(obj.group).items()}
        with suppress(Refused):
            value = address.list_addresses(objects)[address.find_main_address(ref.name, objects)]
            settings.pop(ADDRESS, None)
            settings = {ADDRESS: Setting(ADDRESS, value), **settings}
    values = field_paths.read_fields(obj)
    used = {key.partition(".")[0] for key, value in values.items() if value}
    for key, value in values.items():
        section, dot, _ = key.partition(".")
        # A monitor has a section for each type of check, and a group has those that other commands fill in.
        is_foreign = dot and section not in used and (ref.kind == "Monitor" or section in ("farm", "backup"))
        if section != "module" and not is_foreign:
            shown = f"spec.{key}" if key in settings else key
            settings[shown] = Setting(shown, _conceal(key, value), value == field_paths.default_of(obj, key))
    return list(settings.values()), [str(member) for member in objects if member.group and not ref.group]


def change(ref: Ref, values: Mapping[str, str | None], options: ChangeOptions) -> None:
    """Check, show and make a change. The value None selects the default."""
    objects = run_with_client(lambda cluster: _fetch(cluster, ref))
    target = ref.name if ref.kind == "Group" else str(ref)
    answers = [key for key in values if ref.kind == "Group" and _is_answer(objects[ref].group.spec.module, key)]
    is_address = ADDRESS in values and (ref.kind == "Group" or ref in address.list_addresses(objects))
    if (separate := [ADDRESS] if is_address else answers) and len(separate) < len(values):
        raise Refused(
            msg("config.separate_command", "change {names} with a separate command", names=", ".join(separate))
        )
    if is_address:
        vip = ref if ref.group else address.find_main_address(ref.name, objects)
        _change_address(target, vip, values[ADDRESS] or "", objects, options)
    elif answers:
        _change_answers(objects[ref].group, values, objects, options)
    else:
        _change_fields(target, ref, values, objects, options)


async def _fetch(cluster: ClusterClient, ref: Ref) -> Objects:
    if group := ref.name if ref.kind == "Group" else ref.group:
        return await address.fetch_objects(cluster, group)
    return await fetch_stored_objects(cluster, [ref])


async def _list_objects(cluster: ClusterClient, ref: Ref) -> Objects:
    """Like :func:`_fetch`, but only with lists, which the agent of a node without a majority answers too."""
    if not (group := ref.name if ref.kind == "Group" else ref.group):
        return await fetch_stored_objects(cluster, [ref])
    wanted = [Ref("Group", "", group), *(Ref(kind, group, "") for kind in MEMBER_KINDS)]
    objects = await fetch_stored_objects(cluster, wanted)
    return {key: obj for key, obj in objects.items() if (key.group or key.name) == group}


def _require(objects: Objects, ref: Ref) -> pb.Object:
    if ref not in objects:
        raise NotFound(msg("object_wait.missing", t"{ref} does not exist"))
    return objects[ref]


def _change_address(target: str, ref: Ref, text: str, objects: Objects, options: ChangeOptions) -> None:
    plan = run_with_client(lambda cluster: address.plan_change(cluster, ref, text, options.timeout))
    old = plan.old if plan.old != plan.spec.address else address.list_addresses(objects)[ref]
    changes = [SettingChange(ADDRESS, old, plan.spec.address)] if plan.is_needed else []
    changes += (item for item in _list_changes(ref, plan.before, plan.after.values()) if item.key != ADDRESS)
    if options.confirm(target, changes, [*plan.effects, *plan.notes], disruptive=True):
        run_with_client(lambda cluster: address.AddressChange(cluster, plan, options.timeout, options.progress).run())
        options.done(target)
    elif not options.dry_run:
        run_with_client(lambda cluster: address.dismiss_record(cluster, ref))


def _change_fields(
    target: str, ref: Ref, values: Mapping[str, str | None], objects: Objects, options: ChangeOptions
) -> None:
    group = next((obj.group for obj in objects.values() if obj.HasField("group")), None)
    changed = change_fields(_require(objects, ref), group, values, builtin_modules())
    disruptions = describe_disruptions(group, objects, changed)
    changes = _list_changes(ref, objects, changed)
    is_running = group is not None and group.status.phase == "Running"

    async def check(cluster: ClusterClient) -> list[str]:
        await store_objects(cluster, changed, objects, options.timeout, dry_run=True)
        if group is not None:
            tracking.check_no_group_change(await tracking.find_interrupted(cluster, group.metadata.name))
        await check_on_nodes(cluster, changed, objects)
        return [*await check_ocf_resources(cluster, Manifests(changed)), *find_warnings(changed[:1])]

    async def store(cluster: ClusterClient) -> list[str]:
        await store_objects(cluster, changed, objects, options.timeout)
        return await wait_until_running(cluster, [ref], options.timeout) if disruptions and is_running else []

    warnings = run_with_client(check)
    if options.confirm(target, changes, [*(disruptions or [NO_RESTART]), *warnings], disruptive=bool(disruptions)):
        options.done(target, run_with_client(store))
    elif not options.dry_run:  # The value is the same, but the record for the module's upgrade may not be.
        run_with_client(store)


def _change_answers(
    group: pb.Group, values: Mapping[str, str | None], objects: Objects, options: ChangeOptions
) -> None:
    name, module = group.metadata.name, group.spec.module.name
    if (definition := builtin_modules().get(module)) is None:
        raise Refused(
            msg(
                "config.own_module",
                "module {module} is not included with hasys; run 'hasys module upgrade {group} --from FILE --set "
                "NAME=ANSWER'",
                module=module,
                group=name,
            )
        )
    nodes, saved = run_with_client(
        lambda cluster: modules.select_nodes_and_saved_values(cluster, name, (), "", is_upgrade=True)
    )
    defaults, explicit = {item.name: item.default for item in definition.parameters}, {}
    for key, text in values.items():
        key, answer = terms.api_answer(module, key, text or "")
        explicit[key] = defaults.get(key, "") if text is None else answer
        if key in _FIXED_ANSWERS and explicit[key] != saved.get(key, explicit[key]):
            raise Refused(
                msg(
                    "config.fixed_answer",
                    "{key} selects the service or its data, and cannot be changed; run 'hasys unprotect {group}', "
                    "and protect the service again",
                    key=terms.standard_answer(module, key)[0],
                    group=name,
                )
            )
    with redirect_stdout(sys.stderr):  # The notes about detected values must not precede the JSON.
        answers = parameters.resolve_values(definition, explicit, saved, name, interactive=False)

    # The template of an earlier version is gone, so its values cannot be told from the user's.
    is_current = group.spec.module.version == definition.version

    async def prepare(cluster: ClusterClient) -> modules.InstallPlan:
        sites = saved.get(modules.SITE_ADDRESS_KEY, "").split()
        plan = await modules.plan_install(
            cluster, definition, name, nodes, answers, site_addresses=sites, is_upgrade=True, keeps_edits=is_current
        )
        await modules.validate_plan(cluster, plan, options.timeout)
        return plan

    plan = run_with_client(prepare)
    new = [
        address.with_stored_interface(obj, objects) for obj in modules.load_manifest(definition, plan.manifest).objects
    ]
    changes = _list_changes(Ref("Group", "", name), objects, new)
    changes += (SettingChange(ref.kind, ref.name, "") for ref in plan.obsolete)
    disruptions = describe_upgrade_restart(plan, name) or describe_disruptions(group, objects, new)
    effects = [*(disruptions or [NO_RESTART]), *plan.warnings]
    if not is_current:
        effects.append(
            msg(
                "config.effect_module_upgrade",
                t"This also upgrades the module {module}, which resets the settings that it defines, as listed above.",
            )
        )
    if options.confirm(name, changes, effects, disruptive=bool(disruptions) or not is_current):
        run_with_client(lambda cluster: modules.execute_install(cluster, plan, options.timeout, on_warning=warn))
        options.done(name)


def _is_answer(module: pb.Module, key: str) -> bool:
    definition, name = builtin_modules().get(module.name), terms.api_answer(module.name, key)[0]
    return "." not in name and name in ([item.name for item in definition.parameters] if definition else module.answers)


def _read_answers(group: pb.Group) -> dict[str, str]:
    module = group.spec.module
    return dict(
        terms.standard_answer(module.name, *item)
        for item in sorted(module.answers.items())
        if _is_answer(module, item[0])
    )


def _list_changes(target: Ref, stored: Objects, new: Iterable[pb.Object]) -> list[SettingChange]:
    """Return the differences. The keys of members other than ``target`` begin with the member's name."""
    changes = []
    for obj in new:
        if (old := stored.get(ref := ref_of(obj))) is None:
            changes.append(SettingChange(ref.kind, "", ref.name))
            continue
        before, after = _read_answers(old.group), _read_answers(obj.group)
        items = [SettingChange(key, before.get(key, ""), after.get(key, "")) for key in before | after]
        items += (item for item in field_paths.list_changes(old, obj) if not item.key.startswith("module.answers"))
        prefix = f"{ref} " if ref.group and ref != target else ""
        changes += (
            SettingChange(prefix + item.key, _conceal(item.key, item.old), _conceal(item.key, item.new))
            for item in items
            if item.old != item.new
        )
    return changes


def _conceal(key: str, value: str) -> str:
    return HIDDEN if value and _SECRET_KEY.search(key) else value
