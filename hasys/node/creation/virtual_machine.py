"""Recommend a detection time that the snapshots of a virtual machine do not exceed."""

from hasys.config import SAFE
from hasys.linux.virtual_platform import find_hypervisor
from hasys.model.coded_messages import msg
from hasys.model.detection import Detection, detection_seconds
from hasys.model.timing import PROFILES, format_seconds
from hasys.node.creation.init_validation import ClusterPlan

MIN_DETECTION_SECONDS = 5.0
"""The shortest detection time that needs no advice."""
RECOMMENDED = Detection(1.0, 10)


def recommend_detection(plan: ClusterPlan) -> str:
    """Return advice if a snapshot of this machine could cause a failover, unless the user chose the detection time."""
    seconds = detection_seconds(PROFILES[plan.profile], plan.policy)
    can_fail_over = plan.policy != SAFE and sum(member.runs_groups for member in plan.members) > 1
    if plan.detection or not can_fail_over or seconds >= MIN_DETECTION_SECONDS or not (name := find_hypervisor()):
        return ""
    return msg(
        "cli_init.virtual_machine",
        "note: this is a virtual machine ({name}). A snapshot or a live migration that pauses the Active for more "
        "than {duration} causes a failover. To tolerate {tolerated}, at the cost of slower failovers, run this once "
        "all members have joined: 'hasys config set cluster detection.interval={interval} detection.misses={misses}'",
        name=name,
        duration=format_seconds(round(seconds, 1)),
        tolerated=format_seconds(RECOMMENDED.seconds),
        interval=format_seconds(RECOMMENDED.interval),
        misses=RECOMMENDED.misses,
    )
