"""Display names. A technical name is limited to lowercase ASCII, so a label holds the name that users see."""

from collections.abc import Mapping

DISPLAY_NAME_LABEL = "hasys.display"


def get_display_name(labels: Mapping[str, str]) -> str:
    """Return the display name among an object's labels, or "" if it has none."""
    return labels.get(DISPLAY_NAME_LABEL, "").strip()
