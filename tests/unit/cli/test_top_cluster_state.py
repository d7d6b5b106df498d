"""Tests for the logic of ``hasys top`` without its widgets: table rows, detail pages and action prompts."""

import pytest
from google.protobuf.duration_pb2 import Duration
from rich.console import Console

from hasys.api.schema.kinds import wrap
from hasys.cli.output.cluster_status_tables import _cluster_summary
from hasys.cli.output.printing import render_to_text
from hasys.cli.top.actions import KEY_ACTIONS, ActionPrompt, prompt_for_key
from hasys.cli.top.cluster_state import MAX_EVENTS, ClusterSnapshot, Subject, build_rows, format_headline
from hasys.cli.top.details import render_details
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli.samples import web_group, web_ip
from tests.support.cli.top_support import example_objects, example_view, make_event, web_app
from tests.support.messages import english, has_message, starts_with_message

pytestmark = proves("A21")

Spec = pb.OperationSpec
WEB = Subject("groups", "web")


def _changes(
    *messages: pb.Group | pb.VirtualIP | pb.Application | pb.Event, is_deleted: bool = False
) -> list[api.Change]:
    kind = api.WatchResponse.DELETED if is_deleted else api.WatchResponse.ADDED
    return [api.Change(type=kind, object=wrap(message)) for message in messages]


def example_snapshot() -> ClusterSnapshot:
    """Return the snapshot that a watch of the example cluster produces."""
    return ClusterSnapshot().with_status(example_view()).with_changes(_changes(*example_objects()))


def test_each_table_has_expected_rows() -> None:
    snapshot = example_snapshot()
    assert [row.cells for row in build_rows(snapshot, "groups")] == [
        ("web", "Running", "n1", "n2", "Auto", "web-app Failed"),
    ]
    assert [row.cells[:4] for row in build_rows(snapshot, "nodes")] == [
        ("n1", "Voter", "Ready", "epoch 3"), ("n2", "Voter", "Ready", "none"), ("w", "Witness", "Ready", "-"),
    ]  # fmt: skip
    assert [row.cells for row in build_rows(snapshot, "monitors")] == [("web/page", "Ok", "http", "n1", "200")]
    assert [row.cells[1] for row in build_rows(snapshot, "events")] == ["GroupRunning", "GroupAssigned"]


def test_group_row_shows_failing_monitor_and_lost_redundancy() -> None:
    status = example_view()
    status.groups[0].monitors[0].state = "Failed"
    status.groups[0].redundant = False
    status.groups[0].reason = "n2 is lost"
    [row] = build_rows(ClusterSnapshot(status), "groups")
    assert row.cells[-1] == "n2 is lost; web-app Failed; page Failed; " + english("status_view.not_redundant")


def test_missing_guard_is_reported_only_when_there_is_a_leader() -> None:
    status = example_view()
    status.nodes[1].guard.armed = False
    assert build_rows(ClusterSnapshot(status), "nodes")[1].cells[-1] == english("status_view.guard_not_armed")
    status.cluster.leader = ""
    assert build_rows(ClusterSnapshot(status), "nodes")[1].cells[-1] == ""


@pytest.mark.parametrize(
    ("words", "names"), [("", ["n1", "n2", "w"]), ("n2", ["n2"]), ("voter READY", ["n1", "n2"]), ("voter lost", [])]
)
def test_filter_requires_every_word_and_ignores_case(words: str, names: list[str]) -> None:
    assert [row.key for row in build_rows(example_snapshot(), "nodes", words)] == names


def test_deleted_objects_and_old_events_are_dropped() -> None:
    snapshot = example_snapshot().with_changes(_changes(web_app(), make_event(1, "GroupAssigned", ""), is_deleted=True))
    assert {ref.name for ref in snapshot.objects} == {"web", "web-ip"}
    assert [e.metadata.name for e in snapshot.events] == ["e2"]
    many = snapshot.with_changes(_changes(*(make_event(n, "GroupRunning", "") for n in range(10, 10 + 2 * MAX_EVENTS))))
    assert len(many.events) == MAX_EVENTS
    assert many.events[-1].metadata.name == f"e{9 + 2 * MAX_EVENTS}"


def test_headline_shows_leader_lost_quorum_and_time_since_last_response() -> None:
    snapshot = example_snapshot()
    assert format_headline(snapshot, 1.0) == "demo  leader n1 (term 4)  quorum  3 voters  profile default"
    assert starts_with_message(format_headline(snapshot, 10.0), "top.no_response", cluster="demo", seconds=10)
    status = example_view()
    status.cluster.quorum = False
    assert format_headline(ClusterSnapshot(status), 1.0) == "demo: " + english("status_view.no_quorum_leases_expire")
    status.cluster.policy = "safe"
    assert format_headline(ClusterSnapshot(status), 1.0) == "demo: " + english("status_view.no_quorum_groups_kept")


def test_group_details_show_flow_exit_codes_output_and_reason() -> None:
    status = example_view()
    status.groups[0].phase, status.groups[0].reason = "Degraded", "web-app failed"
    page = render_details(example_snapshot().with_status(status), WEB).splitlines()
    assert page[0] == english("top.group_state", name="web", phase="Degraded", node="n1", epoch=2)
    assert english("top.group_reason", reason="web-app failed") in page
    assert any(starts_with_message(line, "top.last_move", cause="preferred node") for line in page)
    assert "  VirtualIP/web-ip     Running  n1    -       -" in page
    assert "  Application/web-app  Failed   n1    web-ip  3     it ended" in page
    assert page[page.index("  Application/web-app  Failed   n1    web-ip  3     it ended") + 2] == "    | no such page"
    assert "  page  Ok  http  n1  200" in page
    assert page[-1] == "  08:00:01  GroupAssigned  web goes to n1: preferred node"


def test_group_details_list_nodes_on_which_it_failed() -> None:
    group = web_group()
    group.status.failures["n2"].count, group.status.failures["n2"].message = 2, "web-app failed: no such file"
    group.status.failures["n2"].time.seconds = 1_800_000_000
    page = render_details(example_snapshot().with_changes(_changes(group)), WEB)
    assert (
        english(
            "top.start_failure",
            node="n2",
            count=2,
            time="2027-01-15T08:00:00.000Z",
            message="web-app failed: no such file",
        )
        in page
    )


def test_partially_received_flow_is_still_shown() -> None:
    address = web_ip()
    address.spec.after.append("web-app")
    assert "VirtualIP/web-ip" in render_details(example_snapshot().with_changes(_changes(address)), WEB)


@pytest.mark.parametrize(
    ("subject", "words"),
    [
        (
            Subject("nodes", "n1"),
            ["node n1: Voter, Ready", "lease valid, epoch 3; guard", "groups: web (Active)"],
        ),
        (
            Subject("monitors", "web/page"),
            [
                "monitor web/page: Ok on n1",
                english("top.monitor_settings", check="http", action="Failover"),
                english("top.monitor_message", message=200),
            ],
        ),
        (Subject("events", "e2"), ["GroupRunning (Normal) at 2027-01-15T08:00:02.000Z", "web runs on n1"]),
        (Subject("groups", "mail"), [english("top.group_gone", name="mail")]),
        (Subject("nodes", "n9"), [english("top.node_gone", name="n9")]),
        (Subject("monitors", "web/none"), [english("top.monitor_gone", name="web/none")]),
        (Subject("events", "e9"), [english("top.event_gone")]),
    ],
)
def test_every_row_has_a_details_page(subject: Subject, words: list[str]) -> None:
    page = render_details(example_snapshot(), subject)
    assert [word for word in words if word not in page] == []


PAUSE_TWO_HOURS = Spec(type=Spec.Pause, group="web", lasts=Duration(seconds=7200))


@pytest.mark.parametrize(
    ("key", "subject", "specs"),
    [
        ("s", WEB, [Spec(type=Spec.Switchover, group="web"), Spec(type=Spec.Switchover, group="web", node="n2")]),
        ("f", WEB, [Spec(type=Spec.Failover, group="web", node="n2", force=True)]),
        ("p", WEB, [Spec(type=Spec.Pause, group="web"), PAUSE_TWO_HOURS, Spec(type=Spec.Stop, group="web")]),
        ("r", WEB, [Spec(type=Spec.Retry, group="web"), Spec(type=Spec.Retry, group="web", step="web-app")]),
        ("d", Subject("nodes", "n1"), [Spec(type=Spec.Drain, node="n1")]),
        ("c", Subject("nodes", "n1"), [Spec(type=Spec.FenceConfirm, node="n1")]),
    ],
)
def test_each_key_offers_its_operations(key: str, subject: Subject, specs: list[pb.OperationSpec]) -> None:
    prompt = prompt_for_key(example_snapshot(), key, subject)
    assert isinstance(prompt, ActionPrompt)
    assert [choice.spec for choice in prompt.choices] == specs


def test_key_offers_inverse_operation_when_already_applied() -> None:
    status = example_view()
    status.groups[0].paused, status.nodes[0].state = True, "Drained"
    snapshot = ClusterSnapshot(status)
    resumed, undrained = prompt_for_key(snapshot, "p", WEB), prompt_for_key(snapshot, "d", Subject("nodes", "n1"))
    assert isinstance(resumed, ActionPrompt)
    assert isinstance(undrained, ActionPrompt)
    assert [resumed.choices[0].spec, undrained.choices[0].spec] == [
        Spec(type=Spec.Resume, group="web"), Spec(type=Spec.Undrain, node="n1"),
    ]  # fmt: skip
    status.groups[0].stopped = True
    started = prompt_for_key(ClusterSnapshot(status), "p", WEB)
    assert isinstance(started, ActionPrompt)
    assert [choice.spec for choice in started.choices] == [Spec(type=Spec.Start, group="web")]


def test_node_processes_are_shown_and_can_be_restarted() -> None:
    status = example_view()
    own = status.nodes[0].figures.own
    own.add(role="supervisor", pid=1)
    own.add(role="guard", pid=4711, restarts=2, memory=30 << 20).uptime.FromSeconds(75)
    snapshot = example_snapshot().with_status(status)
    page = render_details(snapshot, Subject("nodes", "n1")).splitlines()
    assert "  guard       4711  75s     2         30 MiB" in page
    prompt = prompt_for_key(snapshot, "k", Subject("nodes", "n1"))
    assert isinstance(prompt, ActionPrompt)
    assert [choice.spec for choice in prompt.choices] == [Spec(type=Spec.RestartProcess, node="n1", role="guard")]
    assert isinstance(prompt_for_key(snapshot, "k", Subject("nodes", "w")), str)


def test_destructive_actions_warn_and_require_typed_name() -> None:
    forced, fence_confirm = (
        prompt_for_key(example_snapshot(), "f", WEB),
        prompt_for_key(example_snapshot(), "c", Subject("nodes", "n2")),
    )
    assert isinstance(forced, ActionPrompt)
    assert isinstance(fence_confirm, ActionPrompt)
    assert (forced.confirmation_text, fence_confirm.confirmation_text) == ("web", "n2")
    assert has_message(forced.warning, "top.force_warning")
    assert has_message(fence_confirm.warning, "top.fence_confirm_warning")


def test_node_that_is_not_ready_is_offered_last() -> None:
    status = example_view()
    status.groups[0].nodes["n3"] = "Standby"
    status.nodes[1].state = "Lost"
    status.nodes.add(name="n3", role="Voter", state="Ready")
    prompt = prompt_for_key(ClusterSnapshot(status), "f", WEB)
    assert isinstance(prompt, ActionPrompt)
    assert [choice.label for choice in prompt.choices] == ["n3", "n2"]


@pytest.mark.parametrize(
    ("key", "subject"),
    [(c.key, None) for c in KEY_ACTIONS]
    + [("s", Subject("nodes", "n1")), ("d", WEB), ("d", Subject("nodes", "w")), ("s", Subject("groups", "mail"))],
)
def test_inapplicable_key_returns_explanation(key: str, subject: Subject | None) -> None:
    assert isinstance(prompt_for_key(example_snapshot(), key, subject), str)


@pytest.mark.parametrize(("count", "expected"), [(1, " 1 voter "), (2, " 2 voters ")])
def test_headlines_of_status_and_top_use_the_singular_for_one_voter(count: int, expected: str) -> None:
    status = example_view()
    status.cluster.voters = count
    assert expected in format_headline(ClusterSnapshot(status), 1.0)
    assert expected in render_to_text(Console(width=200), _cluster_summary(status))
