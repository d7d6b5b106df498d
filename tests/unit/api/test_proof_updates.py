"""Tests for the results that the leader derives from drills and moves, and for how the status shows them."""

import pytest

from hasys.api.schema import proofs
from hasys.api.schema.json_output import proofs_json
from hasys.api.server.proof_updates import record_check, record_drill, record_failed_resource
from hasys.cli.output.proof_report import format_proof_notes
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

GROUP = pb.Group(spec={"nodes": [{"name": "n1"}, {"name": "n2"}, {"name": "n3"}]})
DRILLS = {
    "passes": ("", [("shop", "Monitor", "shop-proof", "Ok")]),
    "fails": ("502", [("shop", "Monitor", "shop-proof", "Failed")]),
    "crashes": ("exit", [("shop", "SystemdUnit", "php", "Failed"), ("shop", "Monitor", "shop-proof", "NotReached")]),
    "aborts": ("disk full", []),
    "other": ("exit", [("crm", "SystemdUnit", "php", "Failed"), ("shop", "Monitor", "shop-proof", "NotReached")]),
    "unjudged": ("", [("shop", "SystemdUnit", "php", "Ok")]),
}


def play(history: str) -> pb.Monitor:
    """Return the monitor after events such as ``n2:fails`` (a drill) and ``n2:Ok`` (a check on the Active)."""
    monitor = pb.Monitor(metadata={"name": "shop-proof", "group": "shop"}, spec={"proof": {}, "http": {"url": "URL"}})
    for node, event in (item.split(":") for item in history.split()):
        if event in DRILLS:
            trouble, rows = DRILLS[event]
            steps = [pb.DrillStep(group=g, kind=k, name=n, outcome=o, message=trouble) for g, k, n, o in rows]
            record_drill(monitor, pb.DrillReport(node=node, trouble=trouble, steps=steps))
        elif event == "NoStart":
            record_failed_resource(monitor, "php", pb.ResourceStatus(node=node, message="exit"))
        elif event == "Refused":
            record_failed_resource(monitor, "php", pb.ResourceStatus(node=node, message="too old", refused=True))
        elif event == "replaced":
            proofs.forget_node(monitor.status.proof, node)
        else:
            record_check(monitor, node, mpb.MonitorResult(state=event, message="502"))
    return monitor


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        ("n1:Waiting n1:Ok n1:Failed n1:NoStart n1:Ok", ""),
        ("n2:Waiting n2:Failed", "n2:Start:Failed"),
        ("n2:Failed n2:Ok", ""),
        ("n1:Ok n2:passes", "n2:Drill:Passed"),
        ("n1:Ok n2:unjudged", ""),
        ("n1:Ok n2:fails n3:passes", "n2:Drill:Failed n3:Drill:Passed"),
        ("n1:Ok n2:fails n2:aborts", "n2:Drill:Failed"),
        ("n1:Ok n2:passes n2:aborts", "n2:Drill:Passed"),
        ("n1:Ok n2:passes n2:replaced", ""),
        ("n1:Ok n2:other", "n2:Drill:Inconclusive"),
        ("n1:Ok n1:Failed n2:fails", "n2:Drill:Inconclusive"),
        ("n1:Ok n1:Failed n2:crashes", "n2:Drill:Failed"),
        ("n1:Ok n2:fails n2:Waiting n2:Ok", "n2:Move:Passed"),
        ("n1:Ok n2:Failed n1:Ok", "n1:Move:Passed n2:Move:Failed"),
        ("n1:Ok n2:NoStart n1:Ok", "n2:Move:Failed"),
        ("n1:Ok n2:Refused n1:Ok", "n2:Move:Inconclusive"),
        ("n1:Ok n2:passes n2:Refused n1:Ok", "n2:Drill:Passed"),
        ("n1:Ok n2:NoStart n2:Refused", "n2:Move:Failed"),
        ("n1:Ok n2:Refused n2:Ok", "n2:Move:Passed"),
        ("n1:Ok n2:Failed n2:Ok", "n2:Move:Passed"),
        ("n1:Ok n2:Ok n2:Failed", "n2:Move:Passed"),
        ("n1:Ok n1:Failed n2:Failed", "n2:Move:Inconclusive"),
    ],
)
def test_results(history: str, expected: str) -> None:
    monitor = play(history)
    results = proofs.list_results(GROUP, [monitor])
    assert sorted(f"{item.node}:{item.method}:{item.outcome}" for item in results) == expected.split()
    assert list(proofs.explain_failures(GROUP, [pb.Object(monitor=monitor)])) == ["n2"] * ("Failed" in expected)


@pytest.mark.parametrize(("reaches", "outcomes"), [(["smbd.service"], ["Failed"]), ([], [])])
def test_client_that_fails_at_the_first_start_is_a_failure(reaches: list[str], outcomes: list[str]) -> None:
    monitor = pb.Monitor(spec={"proof": {"reaches": reaches}, "script": {"command": ["client"]}})
    record_check(monitor, "n1", mpb.MonitorResult(state="Failed", message="refused"))
    assert [result.outcome for result in proofs.list_results(GROUP, [monitor])] == outcomes


def test_failure_on_a_removed_node_does_not_count() -> None:
    assert not proofs.explain_failures(GROUP, [pb.Object(monitor=play("n1:Ok n4:fails"))])


@pytest.mark.parametrize(
    ("history", "codes"),
    [
        ("n1:Ok", ["proof.never"]),
        ("n1:Ok n2:aborts", ["proof.never", "proof.inconclusive_on"]),
        ("n1:Ok n2:passes", ["proof.by_drill"]),
        ("n1:Ok n2:Failed n1:Ok", ["proof.failed_on", "proof.by_move"]),
    ],
)
def test_status_notes(history: str, codes: list[str]) -> None:
    view = api.GroupView(proof=api.ProofView(results=proofs.list_results(GROUP, [play(history)])))
    assert [note.code for note in format_proof_notes(view, str)] == codes


@pytest.mark.parametrize(
    ("event", "proven", "started"),
    [("passes", "proof.by_drill", "proof.started_in_drill"), ("Ok", "proof.by_move", "proof.started_after_move")],
)
def test_only_a_request_proves_a_group(event: str, proven: str, started: str) -> None:
    monitor = play("n1:Ok")
    monitor.spec.ClearField("http")

    def describe_next_result() -> tuple[str, bool]:
        copy = pb.Monitor.FromString(monitor.SerializeToString())
        if event == "Ok":
            record_check(copy, "n2", mpb.MonitorResult(state="Ok"))
        else:
            step = pb.DrillStep(group="shop", kind="Monitor", name="shop-proof", outcome="Ok")
            record_drill(copy, pb.DrillReport(node="n2", steps=[step]))
        view = api.GroupView(name="shop", proof=api.ProofView(results=proofs.list_results(GROUP, [copy])))
        (note,), (result,) = format_proof_notes(view, str), proofs_json(view.proof)
        assert result["outcome"] == "Passed"
        return note, result["proven"]

    note, is_proven = describe_next_result()
    assert has_message(note, started)
    assert has_message(note, "proof.advise_request", group="shop")
    assert not has_message(note, proven)
    assert not is_proven
    monitor.spec.proof.reaches.append("smbd.service")
    note, is_proven = describe_next_result()
    assert has_message(note, proven)
    assert is_proven
