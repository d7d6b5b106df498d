"""What the features add to other commands: status lines, checks and dialogs. See :mod:`hasys.util.features`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from hasys.util.features import Hook

if TYPE_CHECKING:
    from hasys.cli.output.printing import TimeFormatter
    from hasys.config import NodeConfig
    from hasys.node.doctor.host_checks import Finding
    from hasys.v1 import api_pb2 as api
    from hasys.v1 import objects_pb2 as pb

GROUP_NOTES: Sequence[Hook[Callable[[api.GroupView, TimeFormatter, bool], Iterable[str]]]] = (
    Hook("hasys.features.backups.status:list_notes"),
)
"""The last notes about a group in its status. The flag says whether to include the successes."""
GROUP_PROBLEMS: Sequence[Hook[Callable[[api.GroupView, TimeFormatter], bool]]] = (
    Hook("hasys.features.backups.status:has_problem"),
)
"""Whether the notes of a redundant group are highlighted nevertheless."""
NODE_CHECKS: Sequence[Hook[Callable[[NodeConfig], Iterable[Finding]]]] = (
    Hook("hasys.features.backups.checks:check_backups"),
)
"""The checks of ``hasys doctor`` on a node that runs groups."""
NEW_GROUP_OFFERS: Sequence[Hook[Callable[[str, Sequence[pb.Object], bool], None]]] = (
    Hook("hasys.features.backups.commands.backup_offer:offer_backups"),
)
"""What ``hasys protect`` offers for the group that it has created. The flag says whether it may ask questions."""
