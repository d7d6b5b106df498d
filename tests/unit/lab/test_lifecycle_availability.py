"""Tests for the comparison of hasys with an unclustered control, with synthetic histories."""

from itertools import islice

import pytest

from tests import ROOT
from tests.e2e.randomized.lifecycle.availability import Damage, ListedCase, Situation, deficit, has_served
from tests.e2e.randomized.lifecycle.faults import FAULTS, draw_episodes, parse_episode
from tests.e2e.randomized.lifecycle.topologies import EPISODE_TOPOLOGIES, TOPOLOGIES

ALWAYS = range(101)


@pytest.mark.parametrize(
    ("control", "cluster", "expected"),
    [
        (ALWAYS, ALWAYS, 0),
        (ALWAYS, range(21), 80),
        (ALWAYS, range(15, 101), 5),
        (ALWAYS, range(0, 101, 20), 90),
        ([*range(21), *range(80, 101)], [*range(21), *range(85, 101)], 5),
        (range(21), range(21), 0),
    ],
)
def test_deficit_adds_up_the_time_in_which_only_the_control_served(control, cluster, expected):
    assert deficit(control, cluster, since=10) == expected


def test_service_must_answer_until_the_end_of_the_interval():
    assert [has_served(times, 10, 20) for times in (ALWAYS, range(15), range(15, 30), ())] == [True, *[False] * 3]


@pytest.mark.parametrize(
    ("topology", "earlier", "latest", "expected"),
    [
        ("gateway", "", "n1", None),
        ("witness", "w", "n2", None),
        ("witness", "n2", "w", None),
        ("witness", "", "n2 w", ListedCase.CUT_OFF),
        ("arbiter", "arbiter", "n1", ListedCase.NO_TIEBREAKER),
        ("dr-site", "n2", "n1", ListedCase.SITE),
        ("dr-site", "w", "n2", ListedCase.SITE_MAJORITY),
        ("two-nodes", "", "n1", ListedCase.SAFE),
        ("two-nodes", "", "n2", None),
    ],
)
def test_only_the_listed_losses_excuse_an_outage(topology, earlier, latest, expected):
    before, after = (dict.fromkeys(names.split(), Damage.SERVER) for names in (earlier, f"{earlier} {latest}"))
    assert Situation(TOPOLOGIES[topology], "n1", before, after).listed_case() is expected


@pytest.mark.parametrize(
    ("topology", "lost", "fault", "expected"),
    [
        ("dr-site", "dr1", "blackout", ListedCase.SITE_START),
        ("dr-site", "dr1", "switch-reboot", None),
        ("dr-site", "w", "blackout", None),
        ("arbiter", "n1", "failing-guard", ListedCase.NO_GUARD),
        ("arbiter", "n2", "failing-guard", None),
        ("witness", "n1", "failing-guard", None),
        ("gateway", "n1", "failing-agent blackout", ListedCase.NO_AGENT),
        ("gateway", "n1", "failing-worker blackout", None),
        ("gateway", "n1", "failing-agent", None),
        ("witness", "n1", "failing-agent blackout", None),
    ],
)
def test_some_cases_excuse_only_one_fault(topology, lost, fault, expected):
    damage = {lost: Damage.HASYS}
    assert Situation(TOPOLOGIES[topology], "n1", damage, damage, tuple(fault.split())).listed_case() is expected


def test_listed_cases_are_those_of_the_guarantees():
    page = (ROOT / "docs/concepts/guarantees.md").read_text()
    section = page.partition("## Outages that need an operator")[2].partition("\n## ")[0]
    rows = [line.split("|")[1].strip() for line in section.splitlines() if line.startswith("|")]
    assert rows[2:] == [case.value for case in ListedCase]


@pytest.mark.parametrize("topology", TOPOLOGIES)
def test_random_episodes_cover_the_faults_and_can_be_repeated_by_name(topology):
    episodes = list(islice(draw_episodes(TOPOLOGIES[topology], 1), 1000))
    assert all(parse_episode(",".join(map(str, episode))) == episode for episode in episodes)
    drawn = [episode[-1].name for episode in episodes if episode[-1].name != "away"]
    assert FAULTS.keys() - drawn[: len(set(drawn))] <= {"away", "rate-limit", "memory-pressure"}


def test_topologies_begin_with_different_faults():
    episodes = (episode for name in EPISODE_TOPOLOGIES for episode in islice(draw_episodes(TOPOLOGIES[name], 1), 8))
    drawn = [episode[-1].name for episode in episodes if episode[-1].name != "away"]
    assert len(drawn) == len(set(drawn))


@pytest.mark.parametrize("text", ["", "flood", "away:n1", "hung-agent:tiebreaker"])
def test_unknown_fault_or_target_is_refused(text):
    with pytest.raises(ValueError, match=r"unknown fault|the targets of"):
        parse_episode(text)
