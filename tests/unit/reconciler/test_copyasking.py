"""Of two nodes the one that wrote last decides alone while there is no store, and gives the set back afterwards."""

from types import SimpleNamespace

import anyio
import pytest

from hasys.directories import talk
from hasys.directories.talk import Role, State
from hasys.model.copyset import LEFT_BEHIND, Begin, CopySet, Drop, Notes
from hasys.model.errors import Refused
from hasys.reconciler.copyasking import SAYS, Asking
from hasys.store.records import copyset_to
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio
KEPT = CopySet({"n1": "a", "n2": "b"}, "n1", 4, 7, 9, "line", kept=True)


class Here:
    """n1, with the store's record of the group."""

    def __init__(self, folder, tasks=None):
        self.led, self.node, self.record, self.asked = True, "n2", KEPT, []
        self.disk, self.said = True, []
        here = SimpleNamespace(node="n1", keeps=True, takes_over=False, data_dir=folder)
        cache = SimpleNamespace(groups=self)
        self.around = SimpleNamespace(
            here=here,
            cache=cache,
            cluster=self,
            tasks=tasks,
            sworn=lambda group: False,
            led=lambda: self.led,
            led_for=lambda: 60.0 * self.led,
            goes_alone=self.goes_alone,
            refit=lambda: None,
        )
        self.asking = Asking(self.around, "shop", list, lambda state: True)

    def get(self, name):
        status = pb.GroupStatus(assignment=pb.Assignment(node=self.node), directories=copyset_to(self.record))
        return pb.Group(status=status)

    async def goes_alone(self, group, alone):
        self.said.append(alone)
        if isinstance(self.disk, Exception):
            raise self.disk
        return self.disk

    async def change_copy_set(self, request, timeout):
        self.asked.append(request)
        if request.HasField("give_back"):
            self.record = CopySet(KEPT.members, "n1", generation=10)
        return api_pb2.ChangeCopySetResponse(copies=copyset_to(self.record))


async def test_without_a_leader_the_node_decides_itself(tmp_path):
    here = Here(tmp_path)
    question = talk.Ask(1, Drop(("n2",)), 9)
    assert not (await here.asking.answer(question, None, 4)).alone
    here.led = False
    assert (await here.asking.answer(question, None, 4)).alone


async def test_who_was_taken_over_by_a_leader_changes_the_set_at_the_epoch_at_which_it_began(tmp_path):
    here = Here(tmp_path)
    state = State(Role.WRITING, "a", copies=KEPT)
    for change in (Drop(("n2",)), Begin("a", "new")):
        await here.asking.answer(talk.Ask(1, change, 9), state, 5)
    assert [request.epoch for request in here.asked] == [KEPT.epoch, 5]


async def test_the_set_is_given_back_when_the_group_is_elsewhere_and_is_not_taken_again_alone(tmp_path):
    async with anyio.create_task_group() as tasks:
        here = Here(tmp_path, tasks)
        here.asking.look(None)
        assert not here.asked, "what an earlier agent decided is not known before the copy says it"
        here.asking.look(State(Role.RECEIVING, "a", Notes("d", KEPT)))
    assert [request.WhichOneof("change") for request in here.asked] == ["give_back"]
    here.led = False
    begin = talk.Ask(2, Begin("a", "new", keeps=True), 9)
    assert "on its way to the other node" in (await here.asking.answer(begin, None, 4)).refused
    here.led = True
    await here.asking.answer(begin, None, 4)
    here.led = False
    assert (await here.asking.answer(begin, None, 4)).alone


def takes_over(folder):
    here = Here(folder)
    here.around.here.takes_over = True
    here.node = "n1"
    here.record = CopySet({"n1": "a"}, "n1", 4, 7, 10, "line", kept=True)
    return here


async def test_who_goes_on_without_the_other_copy_says_so_on_the_disk_that_decides_first(tmp_path):
    here, drop = takes_over(tmp_path), talk.Ask(1, Drop(("n2",)), 9)
    here.led = False
    assert (await here.asking.answer(drop, State(Role.WRITING, "a", copies=KEPT), 4)).alone
    assert here.said == [True]
    here.disk = Refused("arbiter: the disk does not answer")
    assert not (await here.asking.answer(drop, State(Role.WRITING, "a", copies=KEPT), 4)).alone


async def test_without_that_disk_the_store_tells_the_other_node_by_a_second_write(tmp_path):
    here = takes_over(tmp_path)
    here.disk = Refused("arbiter: the disk does not answer")
    await here.asking.answer(talk.Ask(1, Drop(("n2",)), 9), State(Role.WRITING, "a", copies=KEPT), 4)
    assert [request.WhichOneof("change") for request in here.asked] == ["drop", "settle"]
    assert here.asked[1].settle.above == 10 + LEFT_BEHIND


@pytest.mark.parametrize(("permitted", "waits"), [("", True), ("n2", False)])
async def test_a_rebooted_replica_waits_briefly_until_the_leader_has_chosen_one(tmp_path, permitted, waits):
    here = Here(tmp_path)
    here.record = CopySet(KEPT.members, "n1", 4, 7, 9, "line", permitted=permitted)

    async def refuse(request, timeout):
        return api_pb2.ChangeCopySetResponse(copies=copyset_to(here.record), refused="it may lack changes")

    here.change_copy_set = refuse
    began, begin = anyio.current_time(), talk.Ask(1, Begin("rebooted", "new"), 9)
    with anyio.fail_after(60):
        while not (await here.asking.answer(begin, None, 4)).refused:
            pass
    assert (anyio.current_time() - began >= SAYS) == waits
