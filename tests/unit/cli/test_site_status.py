"""Tests that the tables show the true roles and resource states of a cluster that has several sites."""

from rich.console import Console

from hasys.api.schema.displayed_status import effective_role
from hasys.api.schema.prose_fields import set_prose
from hasys.cli.output.cluster_status_tables import render_status
from hasys.cli.output.columns import build_table
from hasys.cli.output.printing import format_role_and_site, render_to_text
from hasys.cli.top.details import _step_cells
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

ONLY_ON_DR1 = msg("resource.only_on_nodes", "runs only on {names}", names="dr1")


def render(status: api.StatusResponse) -> list[str]:
    return render_to_text(Console(width=80, color_system=None), render_status(status)).splitlines()


def test_voter_that_lost_its_vote_in_a_site_move_is_an_observer() -> None:
    assert effective_role(pb.NodeSpec(role=pb.NodeSpec.Voter, copies=True)) == "Observer"
    assert effective_role(pb.NodeSpec(role=pb.NodeSpec.Voter, site="busan")) == "Voter"
    assert effective_role(pb.NodeSpec(role=pb.NodeSpec.Witness, copies=True)) == "Witness"
    assert effective_role(api.MemberView(role="Voter", copies=True)) == "Observer"
    assert effective_role(api.MemberView(role="Witness", copies=True)) == "Witness"
    assert format_role_and_site(api.MemberView(role="Voter", site="busan", copies=True)) == "Observer at busan"


def test_empty_message_column_does_not_misalign_the_nodes() -> None:
    status = api.StatusResponse(cluster=api.ClusterView(leader="n1", quorum=True))
    for name, role, site in (("dr1", "Observer", "busan"), ("n1", "Voter", ""), ("n2", "Voter", "")):
        node = status.nodes.add(name=name, role=role, site=site, state="Ready", version="0.2.0.dev20261228025522")
        node.lease.valid, node.lease.epoch, node.guard.armed = True, 2000000004, True
    assert len({line.index("Ready") for line in render(status) if "Ready" in line}) == 1


def test_resource_of_other_nodes_is_not_shown_as_running() -> None:
    status = api.StatusResponse()
    view = status.groups.add(name="db").resources.add(kind="VirtualIP", name="busan", state="Stopped")
    set_prose(view, message=ONLY_ON_DR1)
    assert next(line for line in render(status) if "VirtualIP" in line).split()[2:4] == ["Stopped", "-"]

    address = pb.VirtualIP(spec=pb.VirtualIPSpec(nodes=["dr1"]), status=pb.ResourceStatus(state="Running", node="n1"))
    headings, (row,) = build_table("VirtualIP", [address], wide=False)
    assert (row[headings.index("STATE")], row[headings.index("NODE")]) == ("Stopped", "-")


def test_top_does_not_show_a_resource_of_other_nodes_as_running() -> None:
    view = api.ResourceView(kind="VirtualIP", name="busan", state="Stopped")
    set_prose(view, message=ONLY_ON_DR1)
    assert _step_cells("busan", {}, {"busan": view})[1:3] == ("Stopped", "-")
    stored = pb.VirtualIP(spec=pb.VirtualIPSpec(nodes=["dr1"]), status=pb.ResourceStatus(state="Running", node="n1"))
    assert _step_cells("busan", {"busan": stored}, {})[1:3] == ("Stopped", "-")


def test_top_shows_no_node_for_a_resource_that_the_leader_reports_as_stopped() -> None:
    view = api.ResourceView(kind="VirtualIP", name="busan", state="Stopped")
    set_prose(view, message=ONLY_ON_DR1)
    stored = pb.VirtualIP(spec=pb.VirtualIPSpec(nodes=["dr1"]), status=pb.ResourceStatus(state="Running", node="n1"))
    assert _step_cells("busan", {"busan": stored}, {"busan": view})[1:3] == ("Stopped", "-")
