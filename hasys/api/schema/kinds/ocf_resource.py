"""The OcfResource kind: a service that an OCF resource agent starts, monitors and stops."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import RESTARTS_COLUMN, Column, ResourceKind
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.cluster_level import MIGRATION_LEVEL
from hasys.model.coded_messages import msg
from hasys.model.farm_names import farm_of
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem

DEFAULT_TIMEOUT_SECONDS = 20.0
"""The timeout of an action for which neither the spec nor the agent's metadata has one."""
META_PREFIX = "CRM_meta_"
"""The prefix of the parameters that the cluster manager sets."""


def instance_name(resource: pb.OcfResource) -> str:
    """Return the value of ``OCF_RESOURCE_INSTANCE``. It is the same on every node, also in a farm."""
    return resource.spec.instance or f"{farm_of(resource.metadata.group)}_{resource.metadata.name}"


def _check_spec(resource: pb.OcfResource) -> Iterator[Problem]:
    for name in sorted(resource.spec.parameters):
        if name.startswith(META_PREFIX):
            yield f"spec.parameters.{name}", msg("ocf.meta_parameter", "is set by hasys; remove it")


KIND = ResourceKind[pb.OcfResource](
    name="OcfResource",
    field="ocf_resource",
    plural="ocfresources",
    aliases=("ocf",),
    message=pb.OcfResource,
    level=MIGRATION_LEVEL,
    check_spec=_check_spec,
    editable=("timeouts", "checkInterval", "restart"),
    start_duration=lambda resource: duration_field_seconds(resource.spec.timeouts, "start") or DEFAULT_TIMEOUT_SECONDS,
    columns=(Column("AGENT", lambda resource: resource.spec.agent),),
    status_columns=(RESTARTS_COLUMN,),
)
