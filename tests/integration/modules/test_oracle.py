"""Tests for the Oracle module that need no cluster. tests/e2e/modules/test_ocf_modules.py runs its agents."""

import subprocess
from pathlib import Path

import pytest

from hasys.api.schema.manifest import load
from hasys.modules import templates
from hasys.modules.builtin import builtin_modules
from hasys.ocf.agents import load_metadata
from hasys.ocf.parameters import check_parameters
from tests.proofs import proves
from tests.support.modules.parameters import parameter_combinations

MODULE = builtin_modules()["oracle"]


@proves("K4")
def test_parameters_fit_the_metadata_of_the_agents() -> None:
    text = templates.render_manifest(MODULE, parameter_combinations(MODULE)[0], "db", ["n1", "n2"])
    specs = [obj.ocf_resource.spec for obj in load([("oracle", text)]).objects if obj.HasField("ocf_resource")]
    assert [spec.agent for spec in specs] == ["ocf:heartbeat:oralsnr", "ocf:heartbeat:oracle"]
    for spec in specs:
        assert check_parameters(load_metadata(spec.agent), spec.parameters) == []


@pytest.mark.parametrize(
    ("output", "account", "is_accepted"),
    [
        ("YES", "C##OCFMON", True),
        ("YES", "OCFMON", False),
        ("NO", "c##ocfmon", False),
        ("NO", "OCFMON", True),
        ("ORA-00904: invalid identifier", "OCFMON", True),
    ],
)
def test_account_name_must_fit_a_running_database(tmp_path: Path, output: str, account: str, is_accepted: bool) -> None:
    for name, script in {"pgrep": "exit 0", "runuser": f"echo '{output}'"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    command = ["dash", "-c", MODULE.files["scripts/check_account.sh"], "check", "oracle", "/opt", "ORCL", account]
    result = subprocess.run(command, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, check=False)
    assert (result.returncode == 0) == is_accepted
