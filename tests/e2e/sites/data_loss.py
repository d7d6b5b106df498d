"""Recognize the data loss that ``hasys cluster site recover`` announces."""

import re

from hasys.cli.output.site_takeover_forecast import LOST_AFTER
from tests.support.messages import english, pattern


def data_loss_pattern(group: str, clock_node: str | None = None) -> str:
    """Return a regular expression for the forecast that the group starts on this node and loses its latest writes.

    Group 1 of a match is the time after which writes are lost, by the clock of ``clock_node`` if that is given.
    """
    return f"{group} " + pattern(
        "takeover_forecast.loses_writes",
        starts=english("takeover_forecast.starts_here"),
        en_phrase=LOST_AFTER,
        time=re.compile(r"(\S+ \S+)"),
        node=clock_node or re.compile(r"\S+"),
    )
