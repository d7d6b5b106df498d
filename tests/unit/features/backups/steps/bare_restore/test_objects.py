"""The objects of a lost group on a new cluster."""

import json

import pytest

from hasys.api.schema.kinds import Ref, unwrap
from hasys.api.schema.manifest import load
from hasys.features.backups.steps.bare_restore import stages
from hasys.features.backups.steps.bare_restore.adaptation import adapt, list_addresses
from hasys.features.backups.steps.kit.relations import list_kit_groups, list_needed
from hasys.model.errors import Refused
from hasys.workflows.group_settings.layout import Layout, layout_of
from tests.support.messages import has_message, pattern

NODES = [{"name": "n1"}, {"name": "n2"}, {"name": "dr1"}]
BACKUP = {"repository": "/mnt/backup", "secrets": "old", "every": "2h"}
SPECS = {
    "Group/web": {"nodes": NODES, "needs": ["cache", "files"], "placement": {"apartFrom": ["mail"]}, "backup": BACKUP},
    "Group/cache": {"nodes": NODES},
    "Group/files": {"nodes": NODES, "backup": BACKUP},
    "VirtualIP/ip": {"address": "192.0.2.12/24", "interface": "eth0", "nodes": ["n1", "n2"]},
    "VirtualIP/far": {"address": "198.51.100.12/24", "nodes": ["dr1"]},
    "ReplicatedDirectory/data": {"path": "/srv/web", "firstCopy": "n2", "after": ["ip"]},
    "PostgreSQL/db": {"cluster": "15/main", "clients": ["192.0.2.0/24"], "backup": {"stanza": "web"}},
    "Command/run": {"run": {"command": ["serve", "192.0.2.12:80", "192.0.2.120", "한글"]}, "after": ["ip", "far"]},
    "ConfigFile/conf": {"path": "/etc/web.conf", "content": "listen 192.0.2.12"},
    "Monitor/link": {"network": {"interfaces": ["eth0"]}},
}


@pytest.fixture
def old() -> Layout:
    documents = []
    for key, spec in SPECS.items():
        kind, name = key.split("/")
        metadata = {"name": name} | ({} if kind == "Group" else {"group": "web"})
        documents.append(
            (key, json.dumps({"apiVersion": "hasys/v1", "kind": kind, "metadata": metadata, "spec": spec}))
        )
    return layout_of(load(documents).objects)


def specs_of(objects: Layout) -> dict:
    return {ref.name: unwrap(obj).spec for ref, obj in objects.items()}


def servers(network: str) -> dict:
    return {"a": {"ens3": [f"{network}.1/24"]}, "b": {"bond0": [f"{network}.2/24"]}}


def test_nothing_names_an_old_node_or_interface(old: Layout) -> None:
    result = adapt(old, servers("192.0.2"), remote=["dr1"])
    assert [name for name in ("n1", "n2", "dr1", "eth0", "far") if f'"{name}"' in str(result.objects)] == []
    assert specs_of(result.objects)["data"].first_copy == specs_of(result.objects)["db"].first_copy == "a"
    assert (len(result.warnings), result.obstacles) == (2, [])


@pytest.mark.parametrize(("before", "after"), [(["a", "n1"], [["a"]]), (["n1"], [])])
def test_monitor_keeps_only_the_nodes_that_exist_again(old: Layout, before: list[str], after: list[list[str]]) -> None:
    spec = specs_of(old)["link"]
    spec.nodes[:], spec.network.interfaces[:] = before, ["ens3"]
    objects = adapt(old, servers("192.0.2"), remote=["dr1"]).objects
    assert [obj.monitor.spec.nodes for obj in objects.values() if obj.HasField("monitor")] == after


def test_servers_at_the_other_site_get_its_address(old: Layout) -> None:
    result = adapt(old, servers("198.51.100"), remote=["dr1"])
    assert ([ref.name for ref in list_addresses(result.objects)], result.obstacles) == (["far"], [])


def test_another_network_needs_another_address(old: Layout) -> None:
    assert has_message(adapt(old, servers("203.0.113"), remote=["dr1"]).obstacles[0], "bare_restore.address_outside")
    with pytest.raises(Refused, match=pattern("bare_restore.address_ambiguous")):
        adapt(old, servers("203.0.113"), ["192.0.2.99=203.0.113.9"], ["dr1"])
    result = adapt(old, servers("203.0.113"), ["203.0.113.9"], ["dr1"])
    specs = specs_of(result.objects)
    assert (specs["ip"].address, specs["db"].clients, result.obstacles) == ("203.0.113.9/24", ["203.0.113.0/24"], [])
    assert specs["run"].run.command == ["serve", "203.0.113.9:80", "192.0.2.120", "한글"]
    assert specs["conf"] == specs_of(old)["conf"]


def test_group_without_its_data_serves_nothing_and_writes_no_backup(old: Layout) -> None:
    objects = stages.build_stage(old, "web", stages.DATA, ["cache", "files"])
    specs = specs_of(objects)
    assert (sorted(specs), specs["data"].after, specs["web"].placement.apart_from) == (["data", "db", "web"], [], [])
    assert specs["web"].backup.HasField("every")
    assert (specs["web"].backup.every.seconds, specs["db"].backup.read_only) == (0, True)
    assert stages.read_stages(objects.values()) == {"web": stages.DATA}
    assert stages.read_stages([*objects.values(), old[Ref("Command", "web", "run")]]) == {"web": stages.SERVICE}


def test_kit_covers_the_needed_groups_that_have_no_backups(old: Layout) -> None:
    assert (list_needed(old, "web"), list_kit_groups(old, "web")) == (["cache", "files"], ["web", "cache"])
