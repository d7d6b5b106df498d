"""Decide whether a group is protected well enough for an all-clear."""

from hasys.api.schema.prose_fields import get_prose
from hasys.manager.outages.tracker import is_serving
from hasys.model.coded_messages import concat, msg
from hasys.model.message_codes import ReasonKind
from hasys.v1 import api_pb2 as api


def lacks_redundancy(view: api.GroupView) -> bool:
    """Return whether a serving group is less protected than its configuration allows.

    A group with one node is never redundant. Nor is one under the policy ``safe``, whose usable Standby leaves only
    the majority as the cause.
    """
    is_by_design = len(view.nodes) < 2 or view.typed_alone.kind == ReasonKind.NEEDED_FOR_MAJORITY
    return is_serving(view) and not (view.redundant or is_by_design)


def describe_lack(view: api.GroupView, *, with_cause: bool = False) -> str:
    text = msg(
        "alert.not_redundant", "{group} is running on {node}, but is not redundant", group=view.name, node=view.active
    )
    return concat(text, ": ", get_prose(view, "alone")) if with_cause and view.alone else text
