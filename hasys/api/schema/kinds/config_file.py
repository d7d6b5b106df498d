"""The ConfigFile kind: a file whose content is kept in the store."""

import base64
from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.config_file_start_order import check_config_file_start_order
from hasys.api.schema.kinds.base import Column, Ref, ResourceKind
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def _check_against_state(ref: Ref, file: pb.ConfigFile, state: PendingState) -> Iterator[Problem]:
    yield from state.check_no_conflicting_claims(ref, file)
    yield from check_config_file_start_order(ref, state)


def _check_spec(file: pb.ConfigFile) -> Iterator[tuple[str, str]]:
    if file.spec.encoding == pb.ConfigFileSpec.Base64 and file.spec.content:
        try:
            is_valid = bool(base64.b64decode("".join(file.spec.content.split()), validate=True))
        except ValueError:
            is_valid = False
        if not is_valid:
            yield (
                "spec.content",
                msg("config_file.invalid_base64", "is not valid Base64: use the output of 'base64 FILE'"),
            )


KIND = ResourceKind[pb.ConfigFile](
    name="ConfigFile",
    field="config_file",
    plural="configfiles",
    aliases=("file", "files", "config"),
    message=pb.ConfigFile,
    check_spec=_check_spec,
    check_in_state=_check_against_state,
    farm_obstacle=msg("validation.farm_config_file", "the file could differ between nodes"),
    claims=lambda file: {"path": file.spec.path},
    editable=("reload.timeout",),
    can_freeze=lambda resource: True,
    columns=(Column("PATH", lambda file: file.spec.path),),
)
