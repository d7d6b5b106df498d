"""Test the Pacemaker commands with the calls that Debian's promotable agents make."""

import re
import shlex

import pytest

from hasys.api.schema.promotion import INFINITY, record_of
from hasys.resources.ocf_promotable import shared_state
from hasys.resources.ocf_promotable.commands import NO_SUCH_OBJECT, UNSUPPORTED, Call, Mode, Response
from hasys.resources.ocf_promotable.meta_attributes import clone_attributes, notification_attributes, resource_lists
from hasys.resources.ocf_promotable.shared_state import CURRENT, GroupState
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves

pytestmark = proves("K4")

NODES = ("n1", "n2")


@pytest.fixture
def state() -> pb.Promotion:
    """Return the state in which n1 is promoted and n2 follows it."""
    instances = {node: pb.PromotableInstance(data=CURRENT, running=True, term=2) for node in NODES}
    return pb.Promotion(term=2, primary="n1", epoch=1, promoted=True, instances=instances)


def run(state: pb.Promotion, line: str, node: str = "n2", mode: Mode = Mode.NORMAL) -> Response:
    return Call(state, "db", "ocf:heartbeat:redis", node, NODES, mode=mode).execute(shlex.split(line))


@pytest.mark.parametrize(
    ("line", "score"),
    [
        ("crm_master -N n2 -l reboot -v 101", 101),
        ("crm_attribute -p -v -INFINITY", -INFINITY),
        ("crm_attribute -p db -v 100 -N n2", 100),
        ("crm_attribute -p db:1 -v -INFINITY", -INFINITY),
        ("crm_attribute --promotion -v 5", 5),
        ("crm_attribute --promotion=db --update 5", 5),
        ("crm_attribute -l reboot -N N2 -n master-db:1 -v 100", 100),
        ("crm_master --quiet --update 1001", 1001),
    ],
)
def test_every_way_to_set_a_promotion_score(state: pb.Promotion, line: str, score: int) -> None:
    assert run(state, line) == Response()
    assert record_of(state).scores == {"n2": score}


def test_missing_attribute_is_an_error_unless_there_is_a_default(state: pb.Promotion) -> None:
    missing = run(state, "crm_master -N n2 -l reboot -G --quiet")
    assert (missing.status, missing.output) == (NO_SUCH_OBJECT, "")
    assert run(state, "crm_attribute -N n2 -n x -G -q -d none").output == "none\n"
    assert run(state, "crm_attribute -p -D").status == 0
    assert run(state, "crm_attribute -N n9 -n x -v 1").status == NO_SUCH_OBJECT


def test_lifetimes_and_cluster_properties_are_separate(state: pb.Promotion) -> None:
    run(state, "crm_attribute -l reboot --name x -v reboot")
    run(state, "crm_attribute -l forever --name x -v forever")
    run(state, "crm_attribute --type crm_config --name x -s redis_replication -v cluster -q")
    shared_state.clear_reboot_attributes("n2")(state)
    assert run(state, "crm_attribute -l reboot -n x -G").status == NO_SUCH_OBJECT
    assert run(state, "crm_attribute -N n2 -n x -G", "n1").output == "scope=nodes  name=x value=forever\n"
    assert run(state, "crm_attribute -n x --query -q", "n1").output == "cluster\n"


def test_attrd_updater_prints_what_the_mariadb_agent_evaluates(state: pb.Promotion) -> None:
    run(state, "attrd_updater -p -n db-gtid -U 0-1-7")
    assert run(state, "attrd_updater -p -N n2 -n db-gtid -Q", "n1").output == 'name="db-gtid" host="n2" value="0-1-7"\n'
    run(state, "attrd_updater -n db-gtid -N n2 -D", "n1")
    assert run(state, "attrd_updater -n db-gtid -Q").status == NO_SUCH_OBJECT


def test_crm_mon_shows_a_primary_only_while_it_serves(state: pb.Promotion) -> None:
    pattern = r'resource.*id="db".* role="(Promoted|Master)".* active="true".* orphaned="false".* failed="false"'
    assert re.search(pattern, run(state, "crm_mon -1 --output-as=xml").output)
    shared_state.mark_stopped("n1")(state)
    assert not re.search(pattern, run(state, "crm_mon -1 --as-xml").output)


def test_commands_about_the_cluster(state: pb.Promotion) -> None:
    assert run(state, "crm_node -n").output == "n2\n"
    assert run(state, "crm_node --partition").output == "n1 n2\n"
    assert run(state, "crm_resource --locate -r db").output.splitlines()[0] == "resource db is running on: n1 Promoted"


def test_standby_that_reads_the_score_of_another_node_elects(state: pb.Promotion) -> None:
    run(state, "crm_attribute -p -G -N n2")
    run(state, "crm_attribute -p -G -N n2", "n1")
    assert not state.elects
    run(state, "crm_attribute -p -G -N n1")
    assert state.elects


def test_ballot_neither_sees_nor_sets_scores(state: pb.Promotion) -> None:
    run(state, "crm_attribute -p -v 100", "n1")
    assert run(state, "crm_attribute -p -G -N n1", mode=Mode.BALLOT).status == NO_SUCH_OBJECT
    run(state, "crm_attribute -p -v 100", mode=Mode.BALLOT)
    assert record_of(state).scores == {"n1": 100}


@pytest.mark.parametrize(
    "line", ["crm_resource -B -r db -N n2", "crm_mon -1", "cibadmin --erase", "pcs status", "crm_attribute -z -n cpu"]
)
def test_unsupported_call_fails_and_changes_nothing(state: pb.Promotion, line: str) -> None:
    before = state.SerializeToString(deterministic=True)
    response = run(state, line)
    assert (response.status, "not support" in response.error) == (UNSUPPORTED, True)
    assert state.SerializeToString(deterministic=True) == before


def test_start_and_notifications_name_the_nodes_as_pacemaker_does(state: pb.Promotion) -> None:
    group = GroupState(NODES)
    assert clone_attributes(state, group, "n2", "start")["notify_master_uname"] == "n1"
    assert "notify_master_uname" not in clone_attributes(state, group, "n2", "monitor")
    send = shared_state.notify("post", "demote", "n1")
    send(state)
    send(state)  # A request with an unknown outcome is repeated.
    (notification,) = state.notifications
    attributes = notification_attributes(state, group, notification)
    names = ("type", "operation", "demote_uname", "promote_uname", "slave_uname")
    assert [attributes[f"notify_{name}"] for name in names] == ["post", "demote", "n1", " ", "n2"]


def test_primary_drops_instances_that_are_lost_restarted_or_follow_an_earlier_primary(state: pb.Promotion) -> None:
    assert shared_state.find_departed(state, GroupState(NODES)) == []
    assert shared_state.find_departed(state, GroupState(NODES, frozenset({"n2"}))) == ["n2"]
    state.term += 1
    assert shared_state.find_departed(state, GroupState(NODES)) == ["n2"]
    shared_state.drop(state, ["n2"], GroupState(NODES))
    assert record_of(state).current == {"n1"}
    assert shared_state.find_departed(state, GroupState(NODES)) == []


def test_each_list_of_nodes_has_a_list_of_instances(state: pb.Promotion) -> None:
    group = GroupState((*NODES, "n3"))
    lists = resource_lists(clone_attributes(state, group, "n1", "demote"), group, "db")
    names = ("active", "inactive", "demote", "slave", "start")
    assert [lists[f"notify_{name}_resource"] for name in names] == ["db:0 db:1", "db:2", "db:0", "db:1", " "]
    assert not resource_lists(clone_attributes(state, group, "n1", "monitor"), group, "db")
