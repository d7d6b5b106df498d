"""Tests that an acknowledged problem stays acknowledged until it gets worse or recurs."""

from pathlib import Path

import pytest

from hasys.api.schema.errors import Denied
from hasys.api.schema.user_roles import Role
from hasys.manager.acknowledgements import AcknowledgementStore
from hasys.manager.auth.accounts import AccountStore, User
from hasys.manager.cluster_state import SentRevisions
from hasys.manager.database import Database
from hasys.manager.history.event_store import EventStore
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.acknowledgements import Acknowledgements
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from tests.support.manager.enrollment import grant
from tests.support.manager.event_builders import T0, event
from tests.support.manager.registry import Registry
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio

KIM = Requester("192.0.2.1", user=User("kim"))
EVENTS = [
    event(1, "RedundancyLost", 0, group="web"),
    event(2, "NodeLost", 5, node="n2"),
    event(3, "GroupFailed", 9, group="db"),
]


class AcknowledgementHarness:
    """The acknowledgement service for one cluster whose group states the test controls."""

    def __init__(self, database: Database, directory: Path) -> None:
        self.database = database
        self.clusters = Registry(directory, lambda: T0 + 60)
        self.state = self.clusters.add("a").state
        self.start()

    def start(self) -> None:
        """Create the store and the service, as a start or restart of the manager does."""
        self.store = AcknowledgementStore(self.database, self.clusters, lambda: T0 + 60)
        accounts = AccountStore(self.database, lambda: T0, lambda: T0)
        self.service = Acknowledgements(self.store, EventStore(self.database), self.clusters, accounts)

    def set_phases(self, **groups: str) -> None:
        """Set the phase of each named group. Only plain ``"Running"`` is redundant; ``"Running alone"`` is not."""
        views = [
            api.GroupView(name=name, phase=phase.removesuffix(" alone"), redundant=phase == "Running")
            for name, phase in groups.items()
        ]
        for view in views:
            if not view.redundant:
                view.hindered["n2"] = "it is lost"
        self.state.apply_status(api.StatusResponse(groups=views))

    def acknowledged_by(self, group: str = "web") -> str:
        """Return the name of the user who acknowledged the group's problem, or an empty string."""
        news = self.state.group(group)
        assert news is not None
        return news.acknowledged.person


@pytest.fixture
async def harness(database: Database, tmp_path: Path) -> AcknowledgementHarness:
    await EventStore(database).add("a", EVENTS)
    result = AcknowledgementHarness(database, tmp_path)
    await result.clusters.set_access("a", grant("kim", Role.OPERATOR))
    result.set_phases(web="Running alone", db="Running alone")
    return result


def ack_request(event_name: str = "", comment: str = "", group: str = "") -> pb.AcknowledgeRequest:
    return pb.AcknowledgeRequest(cluster="a", event=event_name, word=comment, group=group)


async def test_acknowledgement_lasts_until_problem_worsens_or_is_resolved(harness: AcknowledgementHarness) -> None:
    acknowledgement = await harness.service.put(ack_request("e1", "a disk comes tomorrow"), KIM)
    assert (acknowledgement.person, acknowledgement.word, acknowledgement.event) == (
        "kim",
        "a disk comes tomorrow",
        "e1",
    )
    assert (harness.acknowledged_by(), harness.acknowledged_by("db")) == ("kim", "")
    harness.set_phases(web="Starting")
    harness.set_phases(web="Running alone")
    assert harness.acknowledged_by() == "kim", "it shows in a moment"
    harness.set_phases(web="Failed")
    assert harness.acknowledged_by() == "", "this is worse"
    await harness.service.put(ack_request(group="web"), KIM)
    harness.set_phases(web="Running alone")
    assert harness.acknowledged_by() == "kim"
    harness.set_phases(web="Running")
    harness.set_phases(web="Running alone")
    assert harness.acknowledged_by() == "", "it was well in between"


async def test_acknowledging_lost_node_covers_affected_groups_and_can_be_undone(
    harness: AcknowledgementHarness,
) -> None:
    await harness.service.put(ack_request("e2"), KIM)
    assert (harness.acknowledged_by(), harness.acknowledged_by("db")) == ("kim", "kim")
    await harness.service.delete(ack_request("e2"), KIM)
    assert (harness.acknowledged_by(), harness.acknowledged_by("db")) == ("", "")


async def test_acknowledgement_survives_restart_unless_problem_was_resolved(harness: AcknowledgementHarness) -> None:
    await harness.service.put(ack_request("e1"), KIM)
    harness.state.__init__()  # type: ignore[misc]
    harness.start()
    await harness.store.load()
    await harness.store._restore_and_save_changes()
    harness.set_phases(web="Running alone")
    assert harness.acknowledged_by() == "kim"
    harness.set_phases(web="Running")
    await harness.store._restore_and_save_changes()
    harness.state.__init__()  # type: ignore[misc]
    harness.start()
    await harness.store.load()
    await harness.store._restore_and_save_changes()
    harness.set_phases(web="Running alone")
    assert harness.acknowledged_by() == ""


async def test_only_operator_of_group_can_acknowledge(database: Database, tmp_path: Path) -> None:
    await EventStore(database).add("a", EVENTS)
    restricted = AcknowledgementHarness(database, tmp_path)
    viewer = grant("kim", Role.VIEWER, "db")
    viewer.access.metadata.name = "kim-db"
    await restricted.clusters.set_access("a", grant("kim", Role.OPERATOR, "web"), viewer)
    restricted.set_phases(web="Failed", db="Failed")
    with pytest.raises(Denied, match=pattern("acknowledgement.denied_for_group", group="db")):
        await restricted.service.put(ack_request("e3"), KIM)
    await restricted.service.put(ack_request("e2"), KIM)
    assert (restricted.acknowledged_by(), restricted.acknowledged_by("db")) == ("kim", "")


@pytest.mark.parametrize("request_", [ack_request("e9"), ack_request("9"), ack_request(group="nowhere")], ids=str)
async def test_unknown_target_and_multiline_comment_are_refused(
    harness: AcknowledgementHarness, request_: pb.AcknowledgeRequest
) -> None:
    with pytest.raises(NotFound):
        await harness.service.put(request_, KIM)
    with pytest.raises(Refused, match=pattern("acknowledgement.comment_invalid")):
        await harness.service.put(ack_request("e1", "a\nb"), KIM)


@pytest.mark.parametrize(("event_name", "shown"), [("e1", "/srv is full"), ("e2", "(hidden)")])
async def test_user_of_one_group_reads_no_comment_on_a_node(
    harness: AcknowledgementHarness, event_name: str, shown: str
) -> None:
    await harness.service.put(ack_request(event_name, "/srv is full"), KIM)
    for _ in ("before a restart", "after it"):
        update = harness.state.take_unsent_changes(SentRevisions(), lambda group: group.view.name == "web")
        assert update is not None
        assert [group.acknowledged.word for group in update.groups] == [shown]
        harness.state.acknowledgements.clear()
        harness.start()
        await harness.store.load()
        await harness.store._restore_and_save_changes()
