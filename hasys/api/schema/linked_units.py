"""The units of other groups to which ``hasys protect`` found a link. An agent misses links that only code names."""

from collections.abc import Iterable, Mapping

from hasys.v1 import objects_pb2 as pb

LINKED_UNITS_LABEL = "linked-units"


def get_linked_units(group: pb.Group) -> list[str]:
    return group.metadata.labels.get(LINKED_UNITS_LABEL, "").split()


def update_linked_units(group: pb.Group, added: Iterable[str] = (), removed: Iterable[str] = ()) -> None:
    if units := {*get_linked_units(group), *added}.difference(removed):
        group.metadata.labels[LINKED_UNITS_LABEL] = " ".join(sorted(units))
    else:
        group.metadata.labels.pop(LINKED_UNITS_LABEL, "")


def find_anchor(groups: Mapping[str, pb.Group], name: str) -> str:
    """Return the group that a group follows through ``placement.with``, or the group itself.

    Groups with the same anchor move together, so links between them are harmless.
    """
    for _ in groups:
        if name not in groups or not (followed := groups[name].spec.placement.with_group):
            break
        name = followed
    return name
