"""What the features add to other commands: status lines, checks and dialogs. See :mod:`hasys.util.features`."""

from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from hasys.util.features import Hook

if TYPE_CHECKING:
    from hasys.api.client import Client
    from hasys.cli.commands.module.proposal_report import ProposalReport
    from hasys.cli.output.printing import TimeFormatter
    from hasys.config import NodeConfig
    from hasys.node.doctor.host_checks import Finding
    from hasys.v1 import api_pb2 as api
    from hasys.v1 import objects_pb2 as pb
    from hasys.workflows.installation.modules import InstallPlan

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
FILE_CHECKS: Sequence[Hook[Callable[[NodeConfig], Iterable[Finding]]]] = (
    Hook("hasys.features.protect.checks:check_application_settings"),
)
"""The checks that read the files of groups, and that are therefore skipped while a group is frozen."""
NEW_GROUP_OFFERS: Sequence[Hook[Callable[[str, Sequence[pb.Object], bool], None]]] = (
    Hook("hasys.features.backups.commands.backup_offer:offer_backups"),
)
"""What ``hasys protect`` offers for the group that it has created. The flag says whether it may ask questions."""
PLAN_MODULE_SETTINGS: Hook[
    Callable[[InstallPlan, Sequence[pb.Object], ProposalReport, bool], Callable[[], AbstractContextManager[None]]]
] = Hook("hasys.features.protect.commands.durability:plan_module_settings")
"""Plans the changes of the settings with which a module's service can lose data. The flag is ``--keep-settings``."""
FIX_DIFFERENCES: Hook[Callable[[str, ProposalReport, bool, bool], None]] = Hook(
    "hasys.features.protect.commands.diff_fix:fix_differences"
)
"""``hasys doctor diff GROUP --fix``. The flags are ``--yes`` and ``--dry-run``."""
REPEAT_JOB: Hook[Callable[[Client, str, str, bool], Coroutine[object, object, str]]] = Hook(
    "hasys.features.protect.workflow.jobs:repeat_job"
)
"""``hasys retry GROUP JOB``. The flag is ``--dry-run``."""
KEEP_QUARANTINED: Hook[Callable[[str, Sequence[pb.DivergedWrites], bool, bool], None]] = Hook(
    "hasys.features.backups.commands.put_back:keep_quarantined"
)
"""``hasys data quarantine resolve GROUP --keep quarantined``. The flags are ``--accept-loss`` and ``--yes``."""
MANAGER_SERVER: Hook[object] = Hook("hasys.manager.server:serve")
"""What ``hasys demo --manager`` will start in a process of its own."""
