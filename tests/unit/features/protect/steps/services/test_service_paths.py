"""Test what the unit of a stopped service says about it."""

import pytest

from hasys.features.protect.steps.services import service_paths
from hasys.model.unit_status import UnitStatus


@pytest.mark.parametrize("start", ["/srv/erpd ; argv[]=", '/bin/sh ; argv[]=/bin/sh -c exec "$$0" "$$@" '])
def test_executable_is_the_program_and_not_the_shell_that_it_replaces(start: str) -> None:
    status = UnitStatus({"ExecStart": f"{{ path={start}/srv/erpd -f /srv/erp.ini ; ignore_errors=no }}"})
    assert service_paths._predict_facts(status).executables == {"/srv/erpd"}
