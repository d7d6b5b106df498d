"""Business groups, the hierarchy into which users sort their groups.

The label value ``plant 1/line 2, accounting`` puts a group into two business groups, and ``plant 1`` includes all of
its lines. web/src/state/businessGroups.ts parses the value in the same way.
"""

from unicodedata import normalize

LABEL = "hasys.business-group"
"""The label of a group that lists its business groups."""
SELECTOR = "hasys.in-business-group"
"""The key in the labels of an Access that selects the groups in any of the listed business groups.

It is a label key and not a field, because an older version would ignore an unknown field and apply the role to all
groups. With this key, it applies the role to none.
"""


def parse_paths(value: str) -> set[tuple[str, ...]]:
    """Return the business groups that a label value lists, each as the names from the top level down."""
    paths = (tuple(filter(None, map(str.strip, path.split("/")))) for path in normalize("NFC", value).split(","))
    return set(filter(None, paths))


def is_selected(label: str, selector: str) -> bool:
    """Return whether a group with this label value is in one of the selected business groups, or below one."""
    selected = parse_paths(selector)
    return any(path[: len(parent)] == parent for path in parse_paths(label) for parent in selected)
