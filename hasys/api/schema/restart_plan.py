"""Select the resources that a restart in place stops and starts. The functions here are pure."""

from collections.abc import Iterable, Mapping

from hasys.api.schema.kinds import Resource, resource_kind
from hasys.api.schema.kinds.base import RestartRole
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


def plan_restart(group: str, resources: Iterable[Resource], only: str = "") -> dict[str, frozenset[str]]:
    """Return the resources to restart in start order, each with those among them that must start before it.

    These are the group's programs, or the resource ``only``, and the programs that start after them. Raises
    ``Refused`` if there is none.
    """
    present = {item.metadata.name: item for item in resources if not item.metadata.HasField("deleting")}
    earlier = {name: _find_predecessors(name, present) for name in present}
    roles = {name: resource_kind(item).restart_role(item) for name, item in present.items()}
    for name, item in present.items():
        if roles[name] is RestartRole.STORAGE or resource_kind(item).mount_point is not None:
            # A command before a disk may be what attaches or decrypts it.
            roles |= dict.fromkeys((name, *earlier[name]), RestartRole.STORAGE)
    programs = {name for name, role in roles.items() if role in (RestartRole.PROGRAM, RestartRole.EXPORT)}
    if only and only not in programs and roles.get(only) is not RestartRole.STEP:
        raise Refused(
            msg(
                "restart.not_a_program",
                "{name} is not a program that can restart on its own; run 'hasys stop {group}', then "
                "'hasys start {group}'",
                name=only,
                group=group,
            )
        )
    if not (only or programs):
        raise Refused(
            msg(
                "restart.no_program",
                t"{group} has no program that can restart on its own; run 'hasys stop {group}', then "
                t"'hasys start {group}'",
            )
        )
    plan: dict[str, frozenset[str]] = {}
    for name in sorted(present, key=lambda name: (len(earlier[name]), name)):
        direct = {roles[other] for other in present[name].spec.after if other in plan}
        if (
            name == only
            or (name in programs and (not only or only in earlier[name]))
            or (roles[name] is RestartRole.STEP and direct)
            or (resource_kind(present[name]).has_filtered_address and RestartRole.EXPORT in direct)
        ):
            plan[name] = frozenset(earlier[name] & plan.keys())
    return plan


def explain_farm_restart(group: str) -> str:
    """Return why a farm cannot restart a single resource."""
    return msg(
        "restart.farm_resource", t"a farm restarts all of its programs, one node at a time; run 'hasys restart {group}'"
    )


def _find_predecessors(name: str, resources: Mapping[str, Resource]) -> set[str]:
    found: set[str] = set()
    pending = [name]
    while pending:
        new = (resources.keys() & resources[pending.pop()].spec.after) - found
        found |= new
        pending += new
    return found
