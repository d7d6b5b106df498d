"""Test that the drivers restart a resource for exactly those fields that the schema marks as restarting.

The web UI uses the schema to tell users, before they save, which changes cause a restart.
"""

from pathlib import Path
from typing import Any, cast

import anyio
import pytest

from hasys.api.schema.field_rules import FieldInfo, fields_of
from hasys.api.schema.kinds import RESOURCE_KINDS, copy_object, unwrap_resource
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import Driver, DriverContext, ResourceInstance
from hasys.resources.registry import DriverFactory
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.resources.virtual_ip.addresses import AddressTable
from hasys.resources.volume.mounts import MountManager
from hasys.v1 import objects_pb2 as pb
from tests.conformance.golden_store import MessageFiller, filled_object
from tests.support.resources.node_services import FakeNodeServices

pytestmark = pytest.mark.anyio
SCRIPTS = ("start", "stop", "status")
"""The fields that an Application uses instead of ``run``."""


def spec_of(obj: pb.Object) -> Any:
    resource = unwrap_resource(obj)
    assert resource is not None
    return resource.spec


def mutable_fields() -> list[tuple[str, FieldInfo]]:
    """Return the kind and field of every setting that may change while a resource runs."""
    specs = {kind: spec_of(filled_object(MessageFiller(), kind)).DESCRIPTOR for kind in RESOURCE_KINDS}
    return [(kind, field) for kind, spec in specs.items() for field in fields_of(spec) if not field.rule.immutable]


def make_driver(factory: DriverFactory, obj: pb.Object) -> Driver:
    resource = unwrap_resource(obj)
    assert resource is not None
    instance = ResourceInstance("n1", "web", resource.metadata.name, 1)
    return factory.create(resource, DriverContext(instance, anyio.lowlevel.checkpoint, lambda: None, lambda *_: None))


def _set_valid_addresses(spec: pb.LoadBalancerSpec) -> None:
    """Replace the generated addresses with ones that a kernel accepts."""
    spec.address = "10.77.0.100"
    for number, server in enumerate(spec.servers):
        server.address = f"10.77.1.{server.port % 100 + number}"


@pytest.mark.parametrize(("kind", "field"), mutable_fields(), ids=lambda one: one if isinstance(one, str) else one.name)
async def test_driver_restarts_exactly_when_schema_says_field_restarts(
    kind: str, field: FieldInfo, tmp_path: Path
) -> None:
    before = filled_object(MessageFiller(), kind)
    if kind == "VirtualIP":
        before.virtual_ip.spec.address = "10.77.0.100/24"
        before.virtual_ip.spec.interface.ClearField("per_node")
        before.virtual_ip.spec.ClearField("nodes")  # all nodes
        before.virtual_ip.spec.bgp = field.name == "bgp"
    elif kind == "Application":
        for name in ("run",) if field.name in SCRIPTS else SCRIPTS:
            before.application.spec.ClearField(name)  # type: ignore[arg-type]
    elif kind == "OcfResource":
        before.ocf_resource.spec.ClearField("promotable")  # A promoted instance restarts only after a switchover.
    after = copy_object(before)
    spec, other = spec_of(after), type(spec_of(after))()
    MessageFiller(1000).fill(other)
    if kind == "LoadBalancer":
        for balancer_spec in (spec_of(before), spec, other):
            _set_valid_addresses(balancer_spec)
    spec.ClearField(field.name)
    spec.MergeFrom(type(spec)(**{field.name: getattr(other, field.name)}))
    if spec == spec_of(before):  # a boolean
        spec.ClearField(field.name)
    assert spec != spec_of(before)
    records = RuntimeRecords(tmp_path)
    factory = DriverFactory(
        Cgroup(tmp_path / "cgroup"),
        cast(AddressTable, None),
        records,
        OutputFiles(tmp_path),
        MountManager(),
        cast(Systemctl, None),
        FakeNodeServices(),
    )
    earlier, later = make_driver(factory, before), make_driver(factory, after)
    assert later.can_take_over(earlier) == (not field.rule.restarts)
