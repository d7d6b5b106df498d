"""A25: a replicated directory at two sites: the first one loses power, and the loss is what was said."""

from __future__ import annotations

import json
import re
import subprocess
from datetime import UTC, datetime

import pytest

from hasys.lab.cluster import runs
from hasys.lab.shell import until
from tests.lab.copied import PATH, Copied
from tests.lab.faraway import HOME, shop, two_sites
from tests.lab.watched import Lab
from tests.proofs import proves

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(420), proves("A25")]


def writing(lab: Lab) -> Copied:
    """The group runs on n1, and dr1 has a whole state of its directory."""
    return shop(two_sites(lab))


def test_a25_the_copy_at_another_site_takes_over_with_the_loss_that_was_said(lab: Lab) -> None:
    stage = writing(lab)
    cluster = stage.cluster
    stage.write()
    assert stage.copies() == {"n1": "Writing", "n2": "InStep", "dr1": "Following"}
    until(lambda: (stage.below("dr1") / "journal").exists(), 60, "another round")
    for name in reversed(HOME):  # the Active last: nobody takes over between two plugs
        lab.power_off(name)
    config = str(cluster.folder / "dr1" / "node.yaml")
    done = cluster.on_node("dr1", "site", "recover", "--config", config, "--yes", "--others-are-off")
    assert done.returncode == 0, done.stderr
    said = re.search(r"shop starts here; lost is everything after (\S+ \S+) UTC \(n1's clock\)", done.stderr)
    assert said, done.stderr
    assert (datetime.now(UTC) - datetime.fromisoformat(f"{said[1]}+00:00")).total_seconds() < 120
    cluster.wait(lambda status: runs(status, "shop", "dr1"), 60, "the group to run at dr1")
    kept = [int(line) for line in (stage.below("dr1") / "journal").read_text().split()]
    assert kept == list(range(1, len(kept) + 1)), "the journal has a gap: it is no state that n1 ever had"


@pytest.mark.usefixtures("two_may_run")
def test_a25_a_site_that_took_over_by_mistake_ends_and_its_copy_follows_again(lab: Lab) -> None:
    stage = writing(lab)
    cluster = stage.cluster
    lab.partition(HOME, ("dr1",))
    config = str(cluster.folder / "dr1" / "node.yaml")
    done = cluster.on_node("dr1", "site", "recover", "--config", config, "--yes", "--others-are-off")
    assert done.returncode == 0, done.stderr
    there = ("sh", "-c", f"echo only there >{PATH}/mistake")
    until(
        lambda: not subprocess.run(cluster.machine("dr1").command(*there), check=False).returncode, 60, "dr1 to write"
    )
    lab.heal()
    cluster.wait(lambda status: status["cluster"]["rival"], 30, "the sites to meet")
    output = cluster.machine("n2").root / "run/hasys/demo-n2/output/.copies.shop/directories.log"
    until(lambda: output.exists() and "dr1 may not write" in output.read_text(), 60, "n2 to refuse the rival")
    cluster.hasys("site", "yield", "busan", "--yes", timeout=240)
    assert [kept for node in ("n1", "n2") for kept in stage.below(node).rglob("kept-*")] == []
    stage.write()
    until(lambda: stage.copies().get("dr1") == "Following", 120, "the copy at dr1 to follow")
    assert [file.read_text() for file in stage.below("dr1").rglob("mistake")] == ["only there\n"]
    assert not (stage.below("dr1") / "mistake").exists(), "it was set aside"
    cluster.hasys("switchover", "shop", "--to", "dr1", timeout=90)
    assert stage.missing("dr1") == set()


def test_a25_a_drill_at_another_site_starts_from_its_last_whole_state(lab: Lab) -> None:
    stage = writing(lab)
    stage.write()
    told = json.loads(stage.cluster.hasys("drill", "shop", "--on", "dr1", "-o", "json", timeout=180))
    assert told["proven"], told
    assert 0 < told["dataAge"] < 120
    assert {step["outcome"] for step in told["steps"]} == {"Ok"}
    assert stage.copies()["dr1"] == "Following"


def test_a25_a_planned_move_to_another_site_loses_nothing(lab: Lab) -> None:
    stage = writing(lab)
    stage.write()
    stage.cluster.hasys("switchover", "shop", "--to", "dr1", timeout=90)
    stage.cluster.wait(lambda status: runs(status, "shop", "dr1"), 60, "the group to run at dr1")
    assert stage.missing("dr1") == set()


def test_a25_everything_moves_to_another_site_with_its_directories_and_comes_home(lab: Lab) -> None:
    stage = writing(lab)
    stage.write()
    stage.cluster.hasys("site", "move", "busan", "--yes", timeout=240)
    assert runs(stage.cluster.status(), "shop", "dr1")
    assert stage.missing("dr1") == set()
    until(lambda: stage.copies().get("n1") == "Following", 90, "the first site to follow")
    stage.cluster.hasys("site", "move", "n1", "--yes", timeout=240)
    assert runs(stage.cluster.status(), "shop", "n1")
    assert stage.missing("n1") == set()
