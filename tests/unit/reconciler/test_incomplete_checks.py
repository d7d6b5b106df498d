"""Test the events and the pauses of checks that cannot finish."""

from hasys.reconciler.monitoring.incomplete_checks import IncompleteChecks


def test_lasting_failure_is_reported_once_and_retried_less_often() -> None:
    events: list[tuple[str, str]] = []
    checks = IncompleteChecks(lambda *event: events.append(event))
    assert [checks.fail("comparison", f"/mnt/{number}") for number in range(7)] == [10, 20, 40, 80, 160, 320, 320]
    checks.update("comparison")
    checks.update("comparison")
    assert checks.fail("comparison", "/mnt/7") == 10
    assert events == [
        ("CheckIncomplete", "/mnt/0"),
        ("ProblemResolved", "CheckIncomplete"),
        ("CheckIncomplete", "/mnt/7"),
    ]


def test_problem_is_resolved_only_when_every_check_finishes() -> None:
    reasons: list[str] = []
    checks = IncompleteChecks(lambda reason, _: reasons.append(reason))
    checks.fail("comparison", "/mnt")
    checks.fail("jobs", "/mnt")
    checks.update("jobs")
    assert reasons == ["CheckIncomplete"] * 2
    checks.update("comparison")
    assert reasons[2:] == ["ProblemResolved"]
