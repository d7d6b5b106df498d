"""Check that a ConfigFile inside a replicated directory starts after that directory.

Until the directory has started it is read-only, so the ConfigFile would fail on every node.
"""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from hasys.model.coded_messages import msg
from hasys.model.protected_paths import is_within
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.kinds import Ref, Resource
    from hasys.api.schema.post_apply_state_checks import PendingState


def check_config_file_start_order(ref: Ref, state: PendingState) -> Iterator[Problem]:
    """Yield the problems of the group that involve ``ref``, which is a ConfigFile or a ReplicatedDirectory."""
    resources = {member.name: resource for member, resource in state.resources_of_group(ref.group).items()}
    files = {name: item for name, item in resources.items() if isinstance(item, pb.ConfigFile)}
    directories = {name: item for name, item in resources.items() if isinstance(item, pb.ReplicatedDirectory)}
    for file_name, file in files.items():
        for name, directory in directories.items():
            if (
                ref.name in (file_name, name)
                and is_within(file.spec.path, directory.spec.path)
                and name not in predecessors(file_name, resources)
            ):
                message = msg(
                    "validation.config_file_before_directory",
                    "{path} is inside the replicated directory {directory}: delete the ConfigFile {file}, or add "
                    "{directory} to its 'after' field",
                    path=file.spec.path,
                    directory=name,
                    file=file_name,
                )
                yield "spec.path", message


def predecessors(name: str, resources: Mapping[str, Resource]) -> set[str]:
    """Return the names of the resources that start before this one, directly or indirectly."""
    found: set[str] = set()
    remaining = [name]
    while remaining:
        if (resource := resources.get(remaining.pop())) is not None:
            remaining += set(resource.spec.after) - found
            found.update(resource.spec.after)
    return found
