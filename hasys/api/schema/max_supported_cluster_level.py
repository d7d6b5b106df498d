"""The highest cluster level (:mod:`hasys.model.cluster_level`) that this version supports.

The level depends on the descriptions of the kinds, which import protobuf. The guard must not import protobuf and does
not need this module, because only stores report a level. A guard receives the cluster's level from its agent.
"""

from collections.abc import Iterable

from hasys.api.schema.kinds import KINDS
from hasys.model.cluster_level import HIGHEST_FEATURE_LEVEL
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

LEVEL = max(HIGHEST_FEATURE_LEVEL, *(kind.level for kind in KINDS.values()))
"""The level that this version supports."""


def highest_common_level(levels: Iterable[int]) -> int:
    """Return the highest level that all members support, or this version's if there are none."""
    return min(levels, default=LEVEL)


def check_supported(required: int) -> None:
    """Raise ``Refused`` if the cluster requires a higher level than this version supports.

    The member must stop at that point, because later log entries may use features that it does not know.
    """
    if required > LEVEL:
        raise Refused(
            msg(
                "api.level_unsupported",
                "this version supports cluster level {level}, but the cluster requires level {required}: "
                "install the version that the other members run",
                level=LEVEL,
                required=required,
            )
        )
