"""The status does not call a replica in sync that cannot serve, and says why a resync does not advance."""

from __future__ import annotations

import pytest

from hasys.store import copyview
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.unit.store.test_copyview import copies


@pytest.mark.parametrize(("life", "state"), [("next", "Broken"), ("life", "InStep")])
def test_a_modified_member_is_not_in_sync_until_the_set_has_accepted_its_new_life(life: str, state: str) -> None:
    replica = pb.DirectoryCopy(life=life, notes=pb.CopyNotes(modified=True))
    n1, _ = copies(n1=pb.CopyStatus(state="Receiving", message="a file changed", directory=replica))
    assert (n1.state, n1.why) == (state, "a file changed" if state == "Broken" else "")


def test_a_member_that_is_still_being_inspected_is_not_in_sync() -> None:
    n1, _ = copies(n1=pb.CopyStatus(state="Broken", message="checking"))
    assert (n1.state, n1.why) == ("Broken", "checking")


@pytest.mark.parametrize(("why", "end"), [("No space", " (No space)"), ("it is brought up to date", ""), ("", "")])
def test_a_resync_names_what_holds_it_up(why: str, end: str) -> None:
    said = copyview.sentence([api.CopyView(node="n2", state="Joining", why=why)])
    assert said == f"n2 is brought up to date: 0 B left{end}"
