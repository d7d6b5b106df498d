"""Tests for the warnings that are printed when a manifest is applied."""

from hasys.workflows.manifests.warnings import find_warnings
from tests.support.api.objects import group
from tests.support.messages import starts_with_message


def test_warns_when_stop_timeout_may_outlast_shutdown() -> None:
    short, long = group("web"), group("web")
    long.group.spec.failover.stop_timeout.FromSeconds(2400)
    [line] = find_warnings([short, long])
    assert starts_with_message(line, "apply_workflow.long_stop_timeout", group="web", stop_timeout="40m")
