"""Check that the workflows which the manual of 0.3 listed can still be imported by those names."""

import importlib

import pytest

LISTED = {
    "operations": "run_operation",
    "apply": "apply_manifests",
    "wait": "wait_until_running wait_until_gone",
    "site_switchover": "plan_site_switchover execute_site_switchover",
    "site_recovery": "check_takeover_allowed wait_for_quorum find_yielding_site",
    "members": "add_member evacuate_and_remove",
    "member_replacement": "replace_member",
    "volumes.create": "create",
    "volumes.resize_remove": "grow remove",
    "volumes.repair": "connect resolve verify",
    "modules": "plan_install execute_install",
}


@pytest.mark.parametrize("name", LISTED)
def test_listed_workflow_can_be_imported(name):
    module = importlib.import_module(f"hasys.workflows.{name}")
    assert [function for function in LISTED[name].split() if not callable(getattr(module, function, None))] == []
