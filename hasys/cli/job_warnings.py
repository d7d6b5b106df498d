"""Warn that scheduled jobs stay off when hasys is removed from a machine."""

import os
from pathlib import Path

from hasys.cli.output_translation import warn
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import msg


def warn_about_gated_jobs() -> None:
    """Name the groups with jobs. Only the administrator knows whether another node will keep running them."""
    for group in sorted(gate.parent.name for gate in Path(names.CONFIG_DIR).glob("*/gate")):
        if not os.path.isdir(names.open_link(group)):  # In standalone mode, the jobs run.
            warn(
                msg(
                    "jobs.off_after_removal",
                    "warning: without hasys, this machine does not run the scheduled jobs of group {group}. If it "
                    "has the current data and no other node keeps the group, run 'hasys unprotect {group}' before "
                    "the removal, or turn the jobs on afterwards with:\n  {command}",
                    group=group,
                    command=names.restore_program(group),
                )
            )
