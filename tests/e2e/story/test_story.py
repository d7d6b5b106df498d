"""Test that every channel tells the true story of ordinary events, in each kind of cluster (``make story``)."""

from pathlib import Path

import pytest

from tests.e2e.story import steps
from tests.e2e.story.narrator import assert_true_story
from tests.e2e.story.stage import open_stage

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(2400)]

WITNESS = ""
LIFE_ALONE = (
    steps.monitor_fails,
    steps.monitor_recovers,
    steps.program_crashes,
    steps.program_hangs,
    steps.disk_fills,
    steps.disk_is_freed,
    steps.backup_fails,
    steps.survivor_reboots,
    steps.lost_servers_return,
)
LOST_STANDBYS = (
    steps.standby_loses_power,
    steps.lost_servers_return,
    steps.standby_is_unplugged,
    steps.lost_servers_return,
)
LOST_SERVERS = (*LOST_STANDBYS, steps.active_is_unplugged, steps.lost_servers_return)
PLANNED_WORK = (
    steps.operator_switches_over,
    steps.standby_reboots,
    steps.standby_is_shut_down,
    steps.stopped_server_boots,
    steps.active_is_shut_down,
    steps.stopped_server_boots,
)
STORIES = {
    "gateway-survivor": ("gateway", (steps.active_loses_power, *LIFE_ALONE)),
    "gateway-servers": ("gateway", (*PLANNED_WORK, *LOST_SERVERS)),
    "arbiter-survivor": ("arbiter", (steps.active_loses_power, *LIFE_ALONE)),
    "arbiter-servers": ("arbiter", (*PLANNED_WORK, *LOST_SERVERS)),
    "safe-survivor": ("safe", (steps.standby_loses_power, *LIFE_ALONE)),
    "safe-servers": (
        "safe",
        (*PLANNED_WORK, *LOST_STANDBYS, steps.active_loses_power, steps.operator_recovers, steps.lost_servers_return),
    ),
    "witness-survivor": (WITNESS, (steps.active_loses_power, *LIFE_ALONE)),
    "witness-servers": (WITNESS, (*PLANNED_WORK, *LOST_SERVERS)),
    "last-node": (
        WITNESS,
        (steps.witness_loses_power, steps.witness_stays_away, steps.standby_loses_power, *LIFE_ALONE),
    ),
}


@pytest.mark.parametrize("name", STORIES)
def test_all_channels_tell_the_true_story(name: str, tmp_path: Path) -> None:
    policy, story = STORIES[name]
    with open_stage(policy, tmp_path, is_full=True) as stage:
        assert_true_story(stage, story)


def test_story_is_told_when_the_managers_own_server_dies(tmp_path: Path) -> None:
    story = (
        steps.active_loses_power,
        steps.manager_stays_away,
        steps.monitor_fails,
        steps.monitor_recovers,
        steps.lost_servers_return,
    )
    with open_stage("gateway", tmp_path, has_own_manager=True) as stage:
        assert_true_story(stage, story)
