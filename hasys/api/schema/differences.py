"""Evaluate the stored differences of a group from the point of view of its current Active."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from typing import TYPE_CHECKING

from hasys.model.coded_messages import msg
from hasys.model.difference_rules import COVERAGE_PREFIXES, VALIDITY, NodeFact, assess, get_script_text
from hasys.model.protected_paths import is_within
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.v1 import api_pb2 as api

BREAKING, NOTABLE = "Breaking", "Notable"
MAX_SUMMARY_CHARS = 240
_TEXT_SUFFIX = "/text"
_KIND_ORDER = (
    "link", "service", "data", "package", "version", "software", "unit", "user", "group", "uid", "gid", "mount",
    "program", "library",
)  # fmt: skip
"""The kinds that are listed first, because one of their differences often causes many others."""


@dataclass(frozen=True, slots=True)
class NodeDifference:
    """The way in which one node differs from the Active in one dependency."""

    key: str
    node: str
    message: str
    is_breaking: bool
    acceptance: pb.DifferenceAcceptance | None

    @property
    def needs_attention(self) -> bool:
        """Whether the difference is breaking and has not been accepted."""
        return self.is_breaking and self.acceptance is None


def reference_node(group: pb.Group) -> str:
    """Return the node with which the others are compared: the Active, the last Active or the preferred node."""
    names = [node.name for node in sorted(group.spec.nodes, key=lambda node: (-node.priority, node.name))]
    assignment = group.status.assignment
    return next(
        (name for name in (assignment.node, assignment.previous_node, assignment.last_node, *names) if name in names),
        "",
    )


def evaluate(group: pb.Group) -> list[NodeDifference]:
    """Return the group's differences, beginning with those that need attention.

    No difference is breaking in a farm, whose nodes all serve and are checked by their own monitors.
    """
    comparison = group.status.comparison
    if not comparison.differences:
        return []
    active, members = reference_node(group), {node.name for node in group.spec.nodes}
    acceptances = {acceptance.key: acceptance for acceptance in comparison.acceptances}
    result = []
    for difference in comparison.differences:
        if active not in difference.nodes or _is_left_local(group.spec, difference.key):
            continue
        facts = {
            node: NodeFact(node, dict(fact.attributes), dict(fact.settings)) for node, fact in difference.nodes.items()
        }
        for node in members & facts.keys() - {active}:
            if assessment := assess(difference.key, facts[active], facts[node], group.metadata.name):
                acceptance = acceptances.get(difference.key)
                if acceptance is not None and not _covers(acceptance, difference, (active, node)):
                    acceptance = None
                is_needed = (difference.required or assessment.is_needed) and group.spec.mode != pb.GroupSpec.Farm
                is_breaking = assessment.is_breaking and is_needed
                result.append(NodeDifference(difference.key, node, assessment.message, is_breaking, acceptance))
    return sorted(
        result,
        key=lambda item: (item.acceptance is not None, not item.is_breaking, key_order(item.key), item.node),
    )


def key_order(key: str) -> tuple[int, str]:
    """Return the position of a dependency in lists."""
    kind = key.partition(":")[0]
    return _KIND_ORDER.index(kind) if kind in _KIND_ORDER else len(_KIND_ORDER), key


def _is_left_local(spec: pb.GroupSpec, key: str) -> bool:
    """Return whether the spec ignores a path or a service. A node that is down cannot withdraw its fact."""
    kind, _, name = key.partition(":")
    if kind == "data":
        return any(is_within(name, path) for path in spec.local_paths)
    return kind == "service" and name in spec.local_units


def _covers(acceptance: pb.DifferenceAcceptance, difference: pb.Difference, nodes: Iterable[str]) -> bool:
    if difference.key.startswith(COVERAGE_PREFIXES):
        return True  # These facts change with every move of the group.
    current = list_fingerprints({node: difference.nodes[node] for node in nodes})
    # An acceptance of version 0.5.0 has no fingerprint for the text of a script.
    return all(
        acceptance.fingerprints.get(name, value if name.endswith(_TEXT_SUFFIX) else "") == value
        for name, value in current.items()
    )


def accepts_versions(group: pb.Group, node: str, package: str, own: str, other: str, prefix: str = "package:") -> bool:
    """Return whether a difference was accepted with the version ``own`` on the node and ``other`` on another one.

    The versions in the stored facts do not count, because they lag behind an upgrade. Once the nodes are equal, it does
    not matter which of them had ``own``, because the group is then redundant and either must take over.
    """
    key, comparison = prefix + package, group.status.comparison
    facts = [fact for item in comparison.differences if item.key == key for fact in item.nodes.values()]
    states = [{}, *(dict(fact.attributes) for fact in facts)]  # A fingerprint also covers an unmet dependency.
    ours, theirs = (
        {fact_fingerprint(pb.Fact(attributes=state | {"version": version})) for state in states}
        for version in (own, other)
    )
    accepted = (item.fingerprints for item in comparison.acceptances if item.key == key)
    return any(
        not ours.isdisjoint([item.get(node)] if facts else item.values()) and not theirs.isdisjoint(item.values())
        for item in accepted
    )


def list_fingerprints(facts: Mapping[str, pb.Fact]) -> dict[str, str]:
    """Return what an acceptance stores about the fact of each node."""
    texts = {node + _TEXT_SUFFIX: get_script_text(fact.attributes).partition(" ")[0] for node, fact in facts.items()}
    fingerprints = {node: fact_fingerprint(fact) for node, fact in facts.items()}
    return fingerprints | {name: text for name, text in texts.items() if text}


def fact_fingerprint(fact: pb.Fact) -> str:
    """Return a short identifier of a fact. Settings and dates are left out, because the digest covers them.

    So are a package's hold and pins, which earlier releases did not report when they stored an acceptance.
    """
    attributes = (item for item in fact.attributes.items() if item[0] not in ("hold", "pins"))
    return _fingerprint(sorted(item for item in attributes if not item[0].startswith(("portable", *VALIDITY))))


def difference_fingerprint(difference: pb.Difference) -> str:
    """Return a short identifier of the facts of all nodes."""
    return _fingerprint([(node, fact_fingerprint(fact)) for node, fact in sorted(difference.nodes.items())])


def _fingerprint(value: object) -> str:
    return sha256(json.dumps(value).encode()).hexdigest()[:16]


def summarize(differences: Sequence[NodeDifference]) -> dict[str, str]:
    """Return one line for each node that has differences that need attention."""
    by_node: dict[str, list[NodeDifference]] = {}
    for difference in differences:
        if difference.needs_attention:
            by_node.setdefault(difference.node, []).append(difference)
    return {node: _summarize_node(items) for node, items in sorted(by_node.items())}


def _summarize_node(differences: Sequence[NodeDifference]) -> str:
    first = differences[0]
    summary = msg(
        "difference.summary",
        "{node} differs in {key} ({detail})",
        node=first.node,
        key=first.key,
        detail=first.message[:MAX_SUMMARY_CHARS],
    )
    if first.key.startswith(COVERAGE_PREFIXES):  # The message is complete, and its commands must not be cut off.
        more = msg(
            "difference.coverage_more", "{message} ({count} more)", message=first.message, count=len(differences) - 1
        )
        return more if len(differences) > 1 else first.message
    if len(differences) == 1:
        return summary
    return msg("difference.summary_more", "{summary} and in {count} more", summary=summary, count=len(differences) - 1)


def needs_equal_nodes(item: api.DifferenceView) -> bool:
    """Return whether a difference counts, and is resolved on a node rather than by a change of the group."""
    is_of_group = item.key.startswith((*COVERAGE_PREFIXES, "unprotected-job:"))
    return item.severity == BREAKING and not item.accepted and not is_of_group
