"""Find what would keep the directories of an application from being replicated, while it still runs."""

import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from hasys.api.schema.node_steps import group_change_steps
from hasys.cli.cluster_connection import run_with_client
from hasys.features.protect.steps.services.application_paths import HOMES
from hasys.features.protect.steps.services.generated.offer_paths import check_openers
from hasys.features.protect.steps.services.generated.offers import list_offers
from hasys.features.protect.steps.services.path_changes import check_paths, measure
from hasys.model.coded_messages import concat
from hasys.model.group_change import PathCheck
from hasys.model.service_protection import ServiceProfile
from hasys.util import systemd
from hasys.workflows.node_calls import call_step


def with_directory_obstacles(profile: ServiceProfile, standbys: Sequence[str]) -> ServiceProfile:
    """Add the obstacles on this node and the Standbys, such as a shell in a directory or a disk that is too small."""
    jobs = ("cron.service", "crond.service", *systemd.list_active_services(state="activating"))  # These end soon.
    request = PathCheck(profile.directories, (*profile.units, *jobs))
    offered = [offer for unit in profile.units if (offer := list_offers().get(unit))]
    local = check_openers(profile.directories, offered, request.units) if offered else check_paths(request).obstacles
    obstacles = [*profile.findings.obstacles, *local]
    request = replace(request, size=measure(profile.directories, profile.excluded))
    if HOMES in profile.directories:
        local = (os.path.basename(path) for path in profile.excluded if os.path.dirname(path) == HOMES)
        request = replace(request, homes=(*os.listdir(HOMES), *local))
    for node in standbys:
        findings = run_with_client(partial(call_step, node=node, call=group_change_steps.check_paths(request)))
        obstacles += (concat(node, ": ", line) for line in findings.obstacles)
    return replace(profile, findings=replace(profile.findings, obstacles=tuple(obstacles)))
