"""``hasys volume``: copies that have lost each other, that should be compared, get more room or are taken apart."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from hasys.api.schema.kinds import Ref
from hasys.cli.volume import changing, machine, mending
from hasys.model.drbd import Peer, Volume
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.unit.cli.conftest import Run
from tests.unit.cli.test_volume import PLAN, Nodes, use

Answers = dict[str, Any]


def state(role: str = "Secondary", connection: str = "StandAlone", behind: int = 0) -> Answers:
    """What a node says of the volume."""
    peer = {"name": "", "state": connection, "role": "Unknown", "disk": "UpToDate", "behind": behind, "left": None}
    return {"role": role, "disk": "UpToDate", "size": 1 << 20, "peers": [peer]}


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Callable[..., Nodes]:
    """A cluster with the volume data of the group db; each step is answered by name, or by name and node."""

    def make(**answers: Any) -> Nodes:
        def said(step: str, node: str, _: Answers) -> Answers | str:
            answer = answers.get(f"{step}_{node}", answers.get(step, {}))
            return answer.pop(0) if isinstance(answer, list) else answer

        found = Nodes(said)
        group = pb.Group(metadata=pb.Metadata(name="db"))
        group.spec.nodes.add(name="n1", priority=2)
        group.spec.nodes.add(name="n2", priority=1)
        found.put(group, pb.ReplicatedVolume(metadata=pb.Metadata(name="data", group="db")))  # type: ignore[arg-type]
        use(monkeypatch, found)
        return found

    return make


def steps(found: Nodes) -> list[str]:
    return [step for step in found.steps if not step.startswith("state ")]


@proves("D1")
def test_a_split_brain_is_told_with_the_question_that_ends_it(hasys: Run, nodes: Callable[..., Nodes]) -> None:
    nodes(connect_n1={"why": "split brain"}, connect_n2={"why": ""}, state=state())
    result = hasys("volume", "connect", "data")
    assert result.exit_code == 1
    assert result.stderr.endswith("Whose changes are set aside? hasys volume resolve data --victim n1|n2\n")


@proves("D1")
def test_the_victims_data_are_in_an_image_before_they_are_replaced(hasys: Run, nodes: Callable[..., Nodes]) -> None:
    half = {"done": 1 << 29, "size": 1 << 30, "image": ""}
    whole = {"done": 1 << 30, "size": 1 << 30, "image": "/var/lib/hasys/set-aside/data-1.img"}
    states = [state(), state("Primary"), state(connection="SyncTarget"), state("Primary", "SyncSource")]
    found = nodes(state=states, set_aside=[half, whole], quarantine={"id": "q1"}, connect={"why": ""})
    result = hasys("volume", "resolve", "data", "--victim", "n1")
    assert result.exit_code == 0, result.output
    assert steps(found)[:5] == ["let_go n1", "set_aside n1", "set_aside n1", "quarantine n1", "discard n1"]
    assert "quarantine entry q1" in result.output
    assert "what n1 had is in /var/lib/hasys/set-aside/data-1.img on n1" in result.output


@pytest.mark.parametrize(
    ("answers", "said", "done"),
    [
        ({"state": state(connection="Connected")}, "has no split brain", []),
        ({"state": state(connection="WFConnection")}, "has no split brain", []),
        ({"state_n1": state(), "state_n2": "is not there"}, "n2: is not there", []),
        ({"state": state(), "set_aside": "no room"}, "n1: no room", ["let_go n1", "set_aside n1"]),
        (
            {"state_n1": state("Primary"), "state_n2": state(), "let_go": "held open", "connect": {"why": ""}},
            "hasys failover db --force --accept-loss --to n2, then the same again",
            ["let_go n1", "connect n2"],
        ),
    ],
)
def test_nothing_is_discarded_while_anything_is_in_the_way(
    hasys: Run, nodes: Callable[..., Nodes], answers: Answers, said: str, done: list[str]
) -> None:
    found = nodes(**answers)
    result = hasys("volume", "resolve", "data", "--victim", "n1")
    assert (result.exit_code, said in result.stderr, steps(found)) == (1, True, done), result.output


def test_a_victim_is_one_of_the_two_nodes(hasys: Run, nodes: Callable[..., Nodes]) -> None:
    found = nodes(state=state())
    assert "w is no node of db: use n1, n2" in hasys("volume", "resolve", "data", "--victim", "w").stderr
    assert found.steps == []


def test_blocks_that_differ_are_a_failure_until_they_are_taken_from_the_active(
    hasys: Run, nodes: Callable[..., Nodes]
) -> None:
    nodes(
        state_n1=state(connection="Connected"),
        state_n2=state("Primary", "Connected"),
        verify=state(behind=4),
        renew=state(),
    )
    result = hasys("volume", "verify", "data")
    assert (result.exit_code, "data: 4KiB differ" in result.stderr) == (1, True)
    assert "were taken from n2" in hasys("volume", "verify", "data", "--repair").stdout


def test_both_nodes_are_asked_for_room_before_either_grows(hasys: Run, nodes: Callable[..., Nodes]) -> None:
    good = {"state_n1": state("Primary", "Connected"), "state_n2": state(connection="Connected")}
    found = nodes(**good, may_extend_n2="the volume group of /dev/vg0/data has 1GiB left")
    result = hasys("volume", "grow", "data", "--size", "20G")
    assert "n2: the volume group" in result.stderr
    assert {step.split()[0] for step in steps(found)} == {"may_extend"}
    found = nodes(**good, grow={"before": 1 << 30, "after": 1 << 31})
    assert hasys("volume", "grow", "data", "--size", "2G").stdout == "data has 2GiB now, 1GiB before\n"
    assert steps(found)[-1] == "grow n1"


def test_removing_keeps_the_data_unless_its_name_is_typed_twice(hasys: Run, nodes: Callable[..., Nodes]) -> None:
    assert hasys("volume", "remove", "data", "--erase", "yes").exit_code == 2
    found = nodes(known={"plan": PLAN.to_json()}, unmake={"left": "/dev/sdb1"})
    found.ends_watch = True
    result = hasys("volume", "remove", "data")
    assert found.deleted == [Ref("ReplicatedVolume", "db", "data")]
    assert "n1: its data stay on /dev/sdb1" in result.stdout, result.output


SIZE = (3 << 20) + 8192


@pytest.fixture
def below(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """What lies below a volume that is alone and Secondary."""
    below, size = tmp_path / "disk", SIZE
    below.write_bytes(os.urandom(1 << 20) + bytes(1 << 20) + os.urandom((1 << 20) + 8192) + b"metadata" * 512)
    volume = Volume("Secondary", "UpToDate", size // 1024, (Peer("", "StandAlone", "Unknown", "DUnknown", 4),))
    monkeypatch.setattr(machine, "look", lambda *_: volume)
    monkeypatch.setattr(machine, "run", lambda *_: f"{below}\n")
    monkeypatch.setattr(machine, "room_for", lambda *_: None)
    return below


def test_an_image_is_the_volume_byte_by_byte_with_holes_where_nothing_is(
    tmp_path: Path, below: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "aside"
    done, _, image = mending.set_aside("data", "/dev/drbd0", str(folder), 0, 0.0)
    assert (done, image) == (0, "")
    done, _, image = mending.set_aside("data", "/dev/drbd0", str(folder), done, 60.0)
    assert Path(image).read_bytes() == below.read_bytes()[:SIZE]
    assert list(folder.iterdir()) == [Path(image)]
    monkeypatch.setattr(machine, "look", lambda *_: Volume("Primary", "UpToDate", 4, ()))
    with pytest.raises(Refused, match="in use"):
        mending.set_aside("data", "/dev/drbd0", str(folder), 0, 60.0)


def test_a_command_that_is_typed_again_neither_takes_nor_harms_the_image_that_the_first_one_writes(
    tmp_path: Path, below: Path
) -> None:
    """Whose image is not whole would throw the victim's changes away."""
    part = tmp_path / "data.part"
    part.write_bytes(b"half of it")
    with part.open() as first:
        fcntl.flock(first, fcntl.LOCK_EX)
        with pytest.raises(Refused, match="set aside already"):
            mending.set_aside("data", "/dev/drbd0", str(tmp_path), 0, 60.0)
    assert part.read_bytes() == b"half of it"
    with pytest.raises(Refused, match="begun anew"):
        mending.set_aside("data", "/dev/drbd0", str(tmp_path), 1 << 20, 60.0)
    image = mending.set_aside("data", "/dev/drbd0", str(tmp_path), 0, 60.0)[2]
    assert Path(image).read_bytes() == below.read_bytes()[:SIZE]


def test_a_volume_never_shrinks(tmp_path: Path) -> None:
    image = tmp_path / "data.img"
    image.write_bytes(bytes(4096))
    side = PLAN.sides[0].__class__("n1", "alpha", "192.0.2.1", "/dev/loop1003", str(image))
    with pytest.raises(Refused, match="cannot shrink"):
        changing.may_extend(side, 1024)
    with pytest.raises(Refused, match="has room for"):
        changing.may_extend(side, 1 << 60)


def test_the_file_of_a_removed_volume_can_be_mounted_and_an_erased_one_is_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its loop device went with the service: DRBD's mark is taken off the file itself."""
    image, asked = tmp_path / "data.img", []
    image.write_bytes(b"data")
    side = replace(PLAN.sides[0], disk="/dev/loop1003", image=str(image))
    volume = replace(PLAN, sides=(side, PLAN.sides[1]))
    monkeypatch.setattr(machine, "CONFIG", tmp_path)
    monkeypatch.setattr(machine, "run", lambda *words, **_: asked.append(words))
    monkeypatch.setattr(machine, "attempt", lambda *_: (0, ""))
    monkeypatch.setattr(changing.systemd, "runs", lambda: False)
    for erase, left in ((False, str(image)), (True, "")):
        (tmp_path / "data.res").touch()
        assert changing.unmake(volume, "n1", erase=erase) == left
        assert image.exists() is not erase
    assert ("wipefs", "--all", "--types", "drbd", str(image)) in asked
