"""Test that every channel tells the true story of the README's pair while one server is off, and after its return."""

from pathlib import Path

import pytest

from tests.e2e.story import steps
from tests.e2e.story.narrator import assert_true_story
from tests.e2e.story.stage import open_stage

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

STORY = (
    steps.active_loses_power,
    steps.monitor_fails,
    steps.monitor_recovers,
    steps.program_crashes,
    steps.lost_servers_return,
)


def test_survivor_reports_each_event_at_once_and_the_history_has_it_once(tmp_path: Path) -> None:
    with open_stage("gateway", tmp_path) as stage:
        assert_true_story(stage, STORY)
