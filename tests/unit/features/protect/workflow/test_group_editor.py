"""The objects that result from adding, removing and merging, and the checks that need no cluster."""

import asyncio
import random
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema.kinds import Ref
from hasys.features.protect.workflow.group_change import checks
from hasys.features.protect.workflow.group_change.editor import GroupEditor
from hasys.features.protect.workflow.group_change.transition import GroupChange, find_wrongly_in_sync
from hasys.features.protect.workflow.procedures import removal
from hasys.features.protect.workflow.protect import load_manifest
from hasys.features.protect.workflow.service_manifest import render_manifest, render_parts
from hasys.model.errors import Refused
from hasys.model.service_protection import Listener, Prerequisites, ServiceProfile
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout, group_ref
from tests.support.messages import pattern


def profile(unit: str, *paths: str) -> ServiceProfile:
    listeners = (Listener("tcp", 80, "192.0.2.1"),)
    return ServiceProfile(unit, Prerequisites("n1", unit), listeners=listeners, data_directories=paths)


def group(name: str, *paths: str) -> Layout:
    manifest = render_manifest(profile(f"{name}.service", *paths), name, ["n1", "n2"], None)
    return layouts.layout_of(load_manifest(manifest).objects)


def add_path(editor: GroupEditor, path: str) -> None:
    editor.add(load_manifest(render_parts(profile("", path), "web", "n1", has_address=False)).objects)
    editor.include(path)


def exclusions(layout: Layout) -> dict[str, list[str]]:
    return {spec.path: list(spec.exclude) for spec in layouts.directories(layout).values()}


def merged_stack() -> Layout:
    before = group("web", "/var/www") | group("php") | group("db", "/var/lib/mysql")
    before[group_ref("php")].group.spec.needs.extend(["db", "ldap"])
    editor = GroupEditor(before, "web", reserved=["db-service"])
    editor.merge("php")
    editor.merge("db")
    return editor.finish({"web.service": ["php.service"], "db.service": ["web.service"]})


def test_merge_orders_the_services_without_a_cycle_and_renames_references() -> None:
    after = merged_stack()
    assert list(layouts.units(after)) == ["db.service", "php.service", "web.service"]
    assert all(layouts.predecessors(after, ref) >= {"web-data", "db-data"} for ref in layouts.units(after).values())
    assert after[Ref("Monitor", "web", "db-answers")].monitor.spec.restart.resource == "db-service-2"
    assert (layouts.group_names(after), after[group_ref("web")].group.spec.needs) == (["web"], ["ldap"])
    assert layouts.decode(layouts.encode(after)) == after


def test_removed_unit_takes_its_monitor_along_and_keeps_the_order_of_the_others() -> None:
    before = merged_stack()
    after = layouts.without(before, [layouts.units(before)["php.service"]])
    assert {ref.name for ref in before.keys() - after.keys()} == {"php-service", "php-answers"}
    assert "db-service-2" in layouts.predecessors(after, layouts.units(after)["web.service"])
    assert not layouts.needs_restart(before, after)


@pytest.mark.parametrize(("unit", "is_deleted"), [("web.service", True), ("php.service", False)])
def test_proof_leaves_only_with_the_unit_that_answers_its_request(unit: str, is_deleted: bool) -> None:
    spec = {"http": {"url": "https://shop.example/"}, "proof": {"reaches": ["php.service", "web.service"]}}
    proof = pb.Object(monitor={"metadata": {"name": "web-proof", "group": "web"}, "spec": spec})
    before = merged_stack() | layouts.layout_of([proof])
    after = removal._remove(before, "web", [unit], [])
    assert (Ref("Monitor", "web", "web-proof") not in after) == is_deleted
    warnings: list[str] = []
    removal._warn(Mock(on_warning=warnings.append), GroupChange("web", "n1", before, after), [unit])
    assert ("'hasys protect --group web --proof drill'" in "".join(warnings)) == is_deleted


def test_outer_directory_replaces_an_inner_one_and_excludes_the_same_files() -> None:
    before = group("web", "/var/www/shop", "/var/www2")
    before[Ref("ReplicatedDirectory", "web", "web-data")].replicated_directory.spec.exclude[:] = [
        "tmp",
        "*.pid",
        "./*.log",
    ]
    add_path(editor := GroupEditor(before, "web"), "/var/www")
    after = editor.finish({})
    assert exclusions(after) == {"/var/www": ["shop/tmp", "shop/**/*.pid", "shop/*.log"], "/var/www2": []}
    assert layouts.predecessors(after, layouts.units(after)["web.service"]) == {"web-data-2", "web-var-www-files"}


def test_inner_path_is_excluded_and_included_again() -> None:
    editor = GroupEditor(before := group("web", "/var/www"), "web")
    with pytest.raises(Refused, match=pattern("group_change.skips_part")):
        editor.ignore("/var/www/cache")
    editor.remove_path("/var/www/cache")
    assert exclusions(editor.layout) == {"/var/www": ["cache"]}
    assert layouts.needs_restart(before, editor.layout)
    with pytest.raises(Refused, match=pattern("group_change.wider_exclusion")):
        add_path(editor, "/var/www/cache/pages")
    with pytest.raises(Refused, match=pattern("group_change.path_not_replicated")):
        editor.remove_path("/srv")
    add_path(editor, "/var/www/cache")
    assert editor.finish({}) == before


@pytest.mark.parametrize(
    ("notes", "is_member", "is_wrong"),
    [
        (None, True, True),
        ({"line": "", "copies": {"begun": 4}}, True, True),
        ({"line": "a", "copies": {"begun": 4}}, True, True),
        ({"line": "a", "copies": {"begun": 5}, "joining": True}, True, True),
        ({"line": "a", "copies": {"begun": 5}}, True, False),
        (None, False, False),
    ],
)
def test_standby_counts_only_once_it_has_the_new_directory(notes: object, is_member: bool, is_wrong: bool) -> None:
    objects = group("web", "/var/www")
    members = dict.fromkeys(["n1", "n2"] if is_member else ["n1"], "b1.1")
    objects[group_ref("web")].group.status.directories.CopyFrom(
        pb.CopySet(members=members, writer="n1", line="a", begun=5)
    )
    reports = objects[Ref("ReplicatedDirectory", "web", "web-data")].replicated_directory.status.copies
    reports["n2"].CopyFrom(pb.CopyStatus(directory={"notes": notes}))
    assert find_wrongly_in_sync(objects, "web") == (["n2"] if is_wrong else [])


def test_merge_keeps_only_the_linked_units_that_are_still_outside() -> None:
    before = group("web") | group("php")
    before[group_ref("php")].group.metadata.labels["linked-units"] = "db.service web.service"
    editor = GroupEditor(before, "web")
    editor.merge("php")
    assert editor.finish({})[group_ref("web")].group.metadata.labels == {"linked-units": "db.service"}


def test_change_that_cannot_be_saved_is_refused_in_the_plan() -> None:
    def check(file_count: int) -> None:
        before = group("web") | layouts.layout_of(
            pb.Object(
                config_file={
                    "metadata": {"name": f"f{n}", "group": "web"},
                    "spec": {"content": random.Random(n).randbytes(30_000).hex()},
                }
            )
            for n in range(file_count)
        )
        asyncio.run(checks.check_change(AsyncMock(), GroupChange("web", "n1", before, before)))

    check(1)
    with pytest.raises(Refused, match=pattern("group_change.too_large", group="web")):
        check(2)
