"""Compute a group's stored comparison from the facts that its nodes reported, and the events that a change causes.

Only the facts that differ are stored. A stored fact stays until its node reports another one, so a difference outlives
the loss of a node and a change of the leader.
"""

from collections.abc import Collection, Iterator, Mapping

from hasys.api.schema import differences
from hasys.api.schema.protobuf_time_conversion import event_time
from hasys.model import event_catalog
from hasys.model.coded_messages import join_texts
from hasys.model.difference_rules import are_equivalent
from hasys.model.scheduled_jobs import JOB_KEY, UNPROTECTED_KEY
from hasys.placement.decision import Event
from hasys.store.leader.decision_writer import build_event
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

MAX_DIFFERENCE_BYTES = 48 * 1024
"""The space for a group's differences. The group is written during every failover, so it must stay small."""
MAX_ACCEPTANCE_BYTES = 32 * 1024
"""The space for a group's acceptances. Those that no longer apply are dropped first."""
MAX_SETTINGS = 20
"""The number of differing settings that are stored for one file."""
MAX_EVENT_NODES = 3


def wanted_keys(group: pb.Group, reports: Mapping[str, api.GroupFacts]) -> dict[str, bool]:
    """Return the keys that every node must examine, and whether the service needs each.

    A stored key is kept while any node has not reported, because that node may be the only one that knows it.
    """
    is_complete = all(node.name in reports for node in group.spec.nodes)
    keys = {} if is_complete else {stored.key: stored.required for stored in group.status.comparison.differences}
    for report in reports.values():
        for key, is_required in report.discovered.items():
            keys[key] = keys.get(key, False) or is_required
    return keys


def update_differences(group: pb.Group, reports: Mapping[str, api.GroupFacts]) -> None:
    """Replace the differences in ``group`` with those that follow from the reports and the stored facts."""
    comparison, members = group.status.comparison, [node.name for node in group.spec.nodes]
    stored = {difference.key: difference.nodes for difference in comparison.differences}
    found = []
    for key, is_required in wanted_keys(group, reports).items():
        current = {node: report.facts[key] for node, report in reports.items() if key in report.facts}
        previous: Mapping[str, pb.Fact] = stored.get(key, {})
        retained = {node: previous[node] for node in members if node in previous and node not in current}
        if _has_difference(key, [*current.values(), *retained.values()]):
            found.append(pb.Difference(key=key, required=is_required, nodes=_reduce_settings(current, retained)))
    omitted = comparison.omitted if len(reports) < len(members) else 0
    del comparison.differences[:]
    comparison.differences.extend(found)
    rank: dict[str, int] = {}
    for position, item in enumerate(differences.evaluate(group)):
        rank.setdefault(item.key, position)
    kept, size = [], 0
    for difference in sorted(found, key=lambda item: (rank.get(item.key, len(rank) * len(members)), item.key)):
        size += difference.ByteSize()
        if size <= MAX_DIFFERENCE_BYTES:
            kept.append(difference)
    del comparison.differences[:]
    comparison.differences.extend(sorted(kept, key=lambda item: item.key))
    comparison.omitted = max(omitted, len(found) - len(kept))


def _has_difference(key: str, facts: Collection[pb.Fact]) -> bool:
    variants: list[dict[str, str]] = []
    for fact in facts:
        attributes = dict(fact.attributes)
        if attributes not in variants:
            if not all(are_equivalent(key, attributes, other) for other in variants):
                return True
            variants.append(attributes)
    return False


def _reduce_settings(current: Mapping[str, pb.Fact], retained: Mapping[str, pb.Fact]) -> dict[str, pb.Fact]:
    """Return the facts with only those settings that differ. The retained facts have been reduced before."""
    files = [fact for fact in current.values() if fact.attributes]
    names = {name for fact in files for name in fact.settings}
    names = {name for name in names if len({fact.settings.get(name, "") for fact in files}) > 1}
    names.update(name for fact in retained.values() for name in fact.settings)
    selected = sorted(names)[:MAX_SETTINGS]
    reduced = {
        node: pb.Fact(attributes=fact.attributes, settings={name: fact.settings.get(name, "") for name in selected})
        for node, fact in current.items()
    }
    return reduced | dict(retained)


def set_acceptances(group: pb.Group, keys: Collection[str], template: pb.DifferenceAcceptance | None) -> bool:
    """Accept the current facts of the keys, or revoke their acceptance if ``template`` is None.

    Return False if the acceptances that apply would exceed their space.
    """
    comparison = group.status.comparison
    stored = {difference.key: difference for difference in comparison.differences}
    acceptances = [acceptance for acceptance in comparison.acceptances if acceptance.key not in keys]
    for key in sorted(keys) if template is not None else ():
        fingerprints = differences.list_fingerprints(stored[key].nodes)
        acceptances.append(pb.DifferenceAcceptance(key=key, fingerprints=fingerprints))
        acceptances[-1].MergeFrom(template or pb.DifferenceAcceptance())
    if sum(acceptance.ByteSize() for acceptance in acceptances) > MAX_ACCEPTANCE_BYTES:
        acceptances = [acceptance for acceptance in acceptances if acceptance.key in stored]
    updated = pb.Comparison(acceptances=acceptances)
    del comparison.acceptances[:]
    comparison.acceptances.extend(updated.acceptances)
    return sum(acceptance.ByteSize() for acceptance in updated.acceptances) <= MAX_ACCEPTANCE_BYTES


def list_new_job_keys(group: pb.Group) -> set[str]:
    """Return the unannounced differences in jobs. If there are any, add those in units, which gates change."""
    keys = {item.key for item in differences.evaluate(group) if item.needs_attention}
    keys -= set(group.status.comparison.alerted)
    jobs = {key for key in keys if key.startswith((JOB_KEY, UNPROTECTED_KEY))}
    return jobs and jobs | {key for key in keys if key.startswith("unit:")}


def update_alert(group: pb.Group, clock: str, deferred: Collection[str] = ()) -> Iterator[pb.Event]:
    """Record which breaking differences have been announced, and yield an event for new ones or for their end."""
    comparison, found = group.status.comparison, [d for d in differences.evaluate(group) if d.key not in deferred]
    keys, before = sorted({item.key for item in found if item.needs_attention}), set(comparison.alerted)
    if deferred and not keys:  # The nodes do not match yet.
        return
    comparison.alerted[:] = keys
    if new := [item for item in found if item.needs_attention and item.key not in before]:
        cause = join_texts("; ", list(differences.summarize(new).values())[:MAX_EVENT_NODES])
        yield comparison_event("StandbyDiffers", group, clock, cause)
    elif before and not keys:
        yield comparison_event("StandbyMatches", group, clock)


def comparison_event(reason: str, group: pb.Group, clock: str, cause: str = "", actor: str = "controller") -> pb.Event:
    """Return an event about the comparison of a group's nodes."""
    name, node = group.metadata.name, differences.reference_node(group)
    message = event_catalog.format_message(reason, group=name, node=node, cause=cause, actor=actor)
    event = Event(reason, message, name, node, group.status.assignment.epoch, cause=cause, actor=actor)
    return build_event(event, event_time(), clock)
