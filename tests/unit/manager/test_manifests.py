"""Tests that the web UI's forms and YAML manifests are converted by one implementation and stay equivalent."""

import json

import pytest

from hasys.manager.auth.accounts import User
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.manifests import Manifests
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as objects
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.anyio

REQUESTER = Requester("192.0.2.1", user=User("kim"))
VIRTUAL_IP = {
    "apiVersion": "hasys/v1",
    "kind": "VirtualIP",
    "metadata": {"name": "web-ip", "group": "web"},
    "spec": {"address": "192.0.2.100/24", "interface": {"n1": "eth0", "n2": "eno1"}},
}


async def read_manifest(*documents: object) -> pb.Manifest:
    return await Manifests().read(pb.ReadRequest(text="\n---\n".join(map(json.dumps, documents))), REQUESTER)


async def test_form_data_round_trips_through_objects_and_yaml() -> None:
    result = await read_manifest(VIRTUAL_IP)
    reread = await Manifests().read(pb.ReadRequest(text=result.yaml), REQUESTER)
    assert (reread.yaml, reread.json) == (result.yaml, result.json)
    assert [item.virtual_ip.spec.address for item in result.objects] == ["192.0.2.100/24"]
    [data] = json.loads(result.json)
    assert data["spec"]["interface"] == {"n1": "eth0", "n2": "eno1"}
    assert data["spec"]["announceInterval"] == "30s"


async def test_each_validation_error_names_its_object_and_field() -> None:
    invalid = {**VIRTUAL_IP, "spec": {"address": "192.0.2.100/24", "announceInterval": "soon"}}
    delay = {"apiVersion": "hasys/v1", "kind": "Delay", "metadata": {"name": "rest", "group": "web"}, "spec": {}}
    result = await read_manifest(invalid, delay)
    assert not result.objects
    assert [(item.fault.key.name, item.fault.field) for item in result.faults] == [
        ("web-ip", "spec.announceInterval"),
        ("rest", "spec.duration"),
    ]


async def test_write_omits_status_and_server_metadata() -> None:
    stored = objects.Object()
    stored.delay.metadata.CopyFrom(objects.Metadata(name="rest", group="web", uid="1-0", resource_version=7))
    stored.delay.spec.duration.FromSeconds(3)
    stored.delay.status.state = "Running"
    result = await Manifests().write(pb.WriteRequest(objects=[stored]), REQUESTER)
    assert result.yaml == (
        "apiVersion: hasys/v1\nkind: Delay\nmetadata:\n  name: rest\n  group: web\n"
        "spec:\n  duration: 3s\n  onStartFailure: Stop\n"
    )
    with pytest.raises(Refused, match=pattern("manager_api.object_without_kind")):
        await Manifests().write(pb.WriteRequest(objects=[objects.Object()]), REQUESTER)


async def test_keepalived_config_is_translated_and_unsupported_lines_are_listed() -> None:
    text = "vrrp_instance web {\n  virtual_ipaddress {\n    192.0.2.100/24\n  }\n  strange yes\n}\n"
    request = pb.TranslateRequest(product="keepalived", text=text, nodes=["n1", "n2"])
    result = await Manifests().translate(request, REQUESTER)
    assert [item.WhichOneof("kind") for item in result.manifest.objects] == ["group", "virtual_ip"]
    assert any("strange" in line for line in result.left)
    assert any(has_message(line, "keepalived.disable_first") for line in result.notes)


@pytest.mark.parametrize(
    ("text", "kinds"),
    [
        ("primitive web systemd:nginx", ["group", "systemd_unit"]),
        ("primitive dlm ocf:pacemaker:controld\nprimitive power stonith:fence_apc ip=pdu", []),
        ("vrrp_instance web {\n  virtual_ipaddress {\n    192.0.2.X\n  }\n}\n", []),
        ("scope: db\npostgresql:\n  data_dir: /srv/db\n", ["group", "postgresql"]),
        (
            '<safe><service mode="mirror"><rfs><replicated dir="/srv/data"/></rfs></service></safe>',
            ["group", "replicated_directory"],
        ),
    ],
)
async def test_product_is_detected_from_the_text(text: str, kinds: list[str]) -> None:
    result = await Manifests().translate(pb.TranslateRequest(text=text, nodes=["n1", "n2"]), REQUESTER)
    assert [item.WhichOneof("kind") for item in result.manifest.objects] == kinds
    assert kinds or result.left


async def test_text_of_an_unknown_product_is_refused() -> None:
    with pytest.raises(Refused, match=pattern("manager_api.import_undetected")):
        await Manifests().translate(pb.TranslateRequest(text="hello", nodes=["n1"]), REQUESTER)


async def test_translation_explains_an_oversized_file_and_a_related_format() -> None:
    for text, code in (("#" * 300_000, "manager_api.import_too_large"), ("n1 IPaddr::192.0.2.9", "importer.heartbeat")):
        with pytest.raises(Refused, match=pattern(code)):
            await Manifests().translate(pb.TranslateRequest(text=text, nodes=["n1"]), REQUESTER)


async def test_translation_is_refused_when_nodes_are_missing_or_invalid() -> None:
    with pytest.raises(Refused, match=pattern("manager_api.nodes_missing")):
        await Manifests().translate(pb.TranslateRequest(product="keepalived"), REQUESTER)
    with pytest.raises(Refused, match="0 to 1000"):
        await Manifests().translate(pb.TranslateRequest(product="keepalived", nodes=["n1=high"]), REQUESTER)


async def test_keepalived_config_that_would_not_fail_over_is_refused() -> None:
    text = "vrrp_instance web {\n virtual_ipaddress { 192.0.2.100/24 }\n track_file { flag }\n}\n"
    with pytest.raises(Refused, match=pattern("keepalived.essential_line")):
        await Manifests().translate(pb.TranslateRequest(product="keepalived", text=text, nodes=["n1"]), REQUESTER)


async def test_pacemaker_config_that_would_lose_its_fence_device_is_refused() -> None:
    text = "primitive web systemd:nginx\nprimitive power stonith:fence_sbd"
    with pytest.raises(Refused, match=pattern("pacemaker_import.unsupported_fence_agent")):
        await Manifests().translate(pb.TranslateRequest(text=text, nodes=["n1", "n2"]), REQUESTER)
