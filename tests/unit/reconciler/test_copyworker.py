"""The worker of replicated directories, as the agent sees it."""

from types import SimpleNamespace

import anyio
import pytest

from hasys.directories import talk
from hasys.directories.client import WorkerGone
from hasys.directories.talk import Role
from hasys.model.copyset import CopySet
from hasys.reconciler.copyworker import AGAIN, Kept
from hasys.resources import served
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves

pytestmark = [pytest.mark.anyio, proves("D2")]


class Mute:
    """A worker that takes every line and never answers."""

    def __init__(self):
        self.heard = []

    async def say(self, message):
        self.heard.append(message)


@pytest.mark.parametrize("copies", [1, 2])
async def test_a_worker_whose_disk_stands_still_is_given_up_for_another_copy_alone(monkeypatch, copies):
    kept = Kept(SimpleNamespace(here=SimpleNamespace(takes_over=False)), "shop")
    cut = []
    monkeypatch.setattr(kept, "follow", lambda: None)
    monkeypatch.setattr(served, "cut", cut.append)
    kept._talk, kept._said = Mute(), talk.Settings("c/shop", "shop", "n1", (), {}, "", "", "", "")
    members = {"n1": "1", "n2": "2"} if copies == 2 else {"n1": "1"}
    kept.state = talk.State(Role.WRITING, copies=CopySet(members=members))
    why = ""
    with anyio.move_on_after(60):
        why = await kept.serve("files", 1, lambda state, trouble: None)
    assert ("has not answered" in why) == (copies == 2)
    assert len(cut) == copies - 1


@pytest.mark.parametrize(("role", "reported"), [(Role.ENDING, []), (Role.WRITING, ["Broken"])])
async def test_a_worker_that_ends_on_request_is_not_reported_as_broken(monkeypatch, role, reported):
    """Otherwise a start that follows a stop is refused until the next worker has reported."""
    reports = []
    reporter = SimpleNamespace(copy=lambda ref, status: reports.append(status.state))
    kept = Kept(SimpleNamespace(here=SimpleNamespace(takes_over=False), reporter=reporter), "shop")
    monkeypatch.setattr(kept, "directories", lambda: [pb.ReplicatedDirectory()])

    async def run():
        kept.state = talk.State(role, "life")
        raise WorkerGone("the worker of the directories has ended")

    monkeypatch.setattr(kept, "_run", run)
    with anyio.move_on_after(AGAIN / 2):
        await kept._attend(anyio.CancelScope(), anyio.Event())
    assert reports == reported
