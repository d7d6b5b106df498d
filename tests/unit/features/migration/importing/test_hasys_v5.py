"""Tests for ``hasys config import hasys-v5``. Every setting becomes part of the manifest or is listed as skipped."""

import re

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from hasys.features.migration.importing import hasys_v5, shell_variables
from hasys.features.migration.importing.hasys_v5 import ImportOptions
from hasys.features.migration.importing.result import ImportResult
from tests.support.cli.import_results import specs, validation_errors
from tests.support.messages import english, has_message, pattern

V5_SETTINGS = """
#!/bin/bash
export HB_INTERVAL=1          # seconds
HB_FAIL_COUNT='3'
SHARED_DISK_MANAGEMENT_WAIT_TIME="30"
FAILOVER_CONDITION_MANAGEMENT=/opt/hasys/condition.sh
FCONDITION_WTIME=20
DSYNC_RECONNECT_COUNT=5
HOST=`hostname`
if [ -f x ]; then
"""


def test_objects_with_same_name_are_numbered() -> None:
    result = ImportResult()
    names = [result.add_object("Command", name, {}, "web") for name in ("x", "x", "x-2", "x", "y")]
    assert names == ["x", "x-2", "x-2-2", "x-3", "y"]
    assert result.add_object("Command", "x", {}, "db") == "x"


def test_v5_variables_become_disk_precondition_and_profile() -> None:
    result = hasys_v5.translate(V5_SETTINGS, ImportOptions("db", ["n1", "n2"], "demo", "/dev/sdb1", "/srv/data"))
    imported = specs(result)
    assert imported["SharedDisk/shared-disk"] == {
        "device": "/dev/sdb1", "mountPoint": "/srv/data", "unmountTimeout": "30s",
    }  # fmt: skip
    assert imported["Group/db"]["failover"] == {"gates": ["failover-condition"]}
    assert imported["Monitor/failover-condition"] == {
        "script": {"command": ["/opt/hasys/condition.sh"]}, "on": "Standby", "interval": "20s", "failures": 1,
    }  # fmt: skip
    assert imported["Cluster/demo"] == {"profile": "default", "detection": {"interval": "1s", "misses": 3}}
    assert validation_errors(result) == []
    assert result.skipped == [
        "line 10: if [ -f x ]; then: " + english("import_v5.not_an_assignment"),
        "line 9: HOST: " + english("import_v5.needs_shell"),
        "line 8: DSYNC_RECONNECT_COUNT=5: " + english("import_v5.reconnect_hint"),
    ]


def test_a15_condition_becomes_precondition_and_manifest_notes_where_it_runs() -> None:
    result = hasys_v5.translate("FAILOVER_CONDITION_MANAGEMENT='/opt/c.sh db'\n", ImportOptions("db", ["n1", "n2"]))
    assert specs(result)["Monitor/failover-condition"]["script"] == {"command": ["/opt/c.sh", "db"]}
    assert validation_errors(result) == []
    assert has_message(
        result.render_manifest("x"), "import_v5.condition_runs_periodically", command="#   /opt/c.sh db", interval="5s"
    )


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "FAILOVER_CONDITION_MANAGEMENT=no\nFCONDITION_WTIME=5",
            "FCONDITION_WTIME: " + pattern("import_v5.condition_disabled"),
        ),
        ("FAILOVER_CONDITION_MANAGEMENT=yes", pattern("import_v5.condition_script_required")),
        (
            "FAILOVER_CONDITION_MANAGEMENT=Y\nFCONDITION_WTIME=60",
            re.escape("script: {command: [PATH]}, on: Standby, interval: 60s"),
        ),
        (
            "FAILOVER_CONDITION_MANAGEMENT=/c\nFCONDITION_WTIME=0",
            "FCONDITION_WTIME=0s: " + pattern("import_v5.interval_too_short", seconds=0.2),
        ),
    ],
    ids=["disabled", "no script", "no script with interval", "interval too short"],
)
def test_a15_untranslatable_condition_or_interval_is_skipped_with_advice(text: str, message: str) -> None:
    result = hasys_v5.translate(text, ImportOptions("db", ["n1", "n2"]))
    assert [line for line in result.skipped if re.search(message, line)]
    assert validation_errors(result) == []


def test_settings_become_advice_and_a_command_when_disk_or_cluster_is_not_given() -> None:
    result = hasys_v5.translate(V5_SETTINGS, ImportOptions("db", ["n1"]))
    assert any(has_message(line, "import_v5.disk_required", timeout="30s") for line in result.skipped)
    assert result.commands == ["hasys config set cluster profile=default detection.interval=1s detection.misses=3"]


def test_setting_that_could_be_interval_or_failure_count_is_skipped() -> None:
    result = hasys_v5.translate("HB_FAIL_TIME=30", ImportOptions("db", ["n1"], "demo"))
    assert "Cluster/demo" not in specs(result)
    assert any("HB_FAIL_TIME=30" in line for line in result.skipped)


def test_last_duplicate_setting_wins_and_first_is_reported() -> None:
    result = hasys_v5.translate("SHARED_DISK_MANAGEMENT_WAIT_TIME=1\nSHARED_DISK_MANAGEMENT_WAIT_TIME=2", DISK_OPTIONS)
    assert specs(result)["SharedDisk/shared-disk"]["unmountTimeout"] == "2s"
    assert result.skipped == ["line 1: SHARED_DISK_MANAGEMENT_WAIT_TIME=1: " + english("import_v5.overridden", line=2)]


V5_MEMBER_SETTINGS = """
HB_GRPN="GROUP-Linux"; export HB_GRPN
export HB_SYSN=n2;
HB_TCPH=198.51.100.2
HB_TCPG=192.0.2.2
HB_TCPH1=198.51.100.1
HB_TCPG1=192.0.2.one
export HB_TCPG1 HB_TCPH1   # says nothing
"""


def test_server_names_and_addresses_become_suggested_init_command() -> None:
    skipped = hasys_v5.translate(V5_MEMBER_SETTINGS, ImportOptions("db", ["n1", "n2"])).skipped
    assert skipped == [
        "line 7: HB_TCPG1=192.0.2.one: " + english("importer.not_an_ip_address"),
        "line 2, 3, 4, 5, 6, 7: HB_GRPN, HB_SYSN, HB_TCPH, HB_TCPG, HB_TCPH1, HB_TCPG1: "
        + english(
            "import_v5.init_command",
            hint="",
            cluster="group-linux",
            first="n2",
            first_addresses="192.0.2.2,198.51.100.2",
            second="n1",
            second_addresses="ADDRESS,198.51.100.1",
        ),
    ]


DISK_OPTIONS = ImportOptions("g", ["n1"], "", "/dev/x", "/srv/x")


@pytest.mark.parametrize("value", ["-1", "99999", "soon", "1;rm -rf /"])
def test_invalid_duration_is_skipped(value: str) -> None:
    result = hasys_v5.translate(
        f'SHARED_DISK_MANAGEMENT_WAIT_TIME="{value}"', ImportOptions("g", ["n1"], "", "/dev/x", "/srv/x")
    )
    assert "unmountTimeout" not in specs(result)["SharedDisk/shared-disk"]
    assert len(result.skipped) == 1


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("A=b", "b"),
        ("A=", ""),
        ("A=b;", "b"),
        ("A=b; export A", "b"),
        ("export A='b c'", "b c"),
        ('A="b"c', "bc"),
        ("A=1 # one", "1"),
        ("  A=b", "b"),
    ],
)
def test_literal_values_are_parsed_like_a_shell_does(text: str, value: str) -> None:
    (assignment,), other = shell_variables.parse_assignments(text)
    assert (assignment.name, assignment.value, assignment.error, other) == ("A", value, "", [])


@pytest.mark.parametrize("text", ["A=$B", "A=`b`", 'A="$(b)"', "A=b;c", "A=b c", "A='b", "A=\\b", "A=(b)"])
def test_value_that_needs_shell_evaluation_is_skipped(text: str) -> None:
    (assignment,), _ = shell_variables.parse_assignments(text)
    assert assignment.error


# ---------------------------------------------------------------- Arbitrary input.

names = st.sampled_from([
    "HB_INTERVAL", "HB_COUNT", "HB_FAIL_TIME", "HB_X", "SHARED_DISK_MANAGEMENT_WAIT_TIME",
    "FAILOVER_CONDITION_MANAGEMENT",
    "FCONDITION_WTIME", "DSYNC_RECONNECT_TIME", "OTHER",
])  # fmt: skip
values = st.one_of(st.text(max_size=20), st.integers(-5, 10_000).map(str), st.sampled_from(["/opt/x.sh", "yes", "'1'"]))


@settings(max_examples=300, deadline=None)
@given(st.lists(st.tuples(names, values), max_size=10), st.text(max_size=50))
def test_every_v5_setting_is_translated_or_reported(pairs: list[tuple[str, str]], rest: str) -> None:
    text = "\n".join(f"{name}={value}" for name, value in pairs) + "\n" + rest
    result = hasys_v5.translate(text, ImportOptions("g", ["n1"], "demo", "/dev/x", "/srv/x"))
    assert list(yaml.safe_load_all(result.render_manifest(text))) == result.objects
    assignments, other = shell_variables.parse_assignments(text)
    assert len(result.skipped) >= len(other) + sum(1 for assignment in assignments if assignment.error)
