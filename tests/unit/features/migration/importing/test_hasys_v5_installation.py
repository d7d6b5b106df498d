"""Tests for the import of a whole installation of HA_SYS."""

import pytest

from hasys.features.migration.importing.hasys_v5 import ImportOptions
from hasys.features.migration.importing.hasys_v5.installation import translate_installation
from hasys.features.migration.importing.result import ImportResult
from hasys.model.errors import Refused
from tests.support.cli.import_results import specs, validation_errors
from tests.support.cli.import_samples import HA_SYS_INSTALLATION
from tests.support.messages import has_message, pattern

OPTIONS = ImportOptions("erp", ["n1", "n2"])


def translate(files: dict[str, str | None]) -> ImportResult:
    result = translate_installation({"hasys_variable_opt.sh": "HB_LOG_SIZE=1", **files}, "/opt/ha", OPTIONS)
    assert validation_errors(result) == []
    return result


def test_scripts_become_resources_in_their_start_order() -> None:
    result = translate({**HA_SYS_INSTALLATION})
    imported = specs(result)
    assert imported["VirtualIP/ip-192-0-2-106"] == {"address": "192.0.2.106/24", "interface": "eth0"}
    assert imported["SharedDisk/erp"] == {
        "device": "/dev/disk/by-id/wwn-1", "mountPoint": "/erp", "fsType": "xfs", "options": ["noatime"],
        "unmountTimeout": "60s",
    }  # fmt: skip
    assert imported["ReplicatedVolume/replica"]["drbdResource"] == "r0"
    assert imported["SystemdUnit/erp-db"]["after"] == ["ip-192-0-2-106", "erp", "replica"]
    application = imported["Application/erp-2"]
    assert application["after"] == ["erp-db"]
    assert application["stop"]["command"] == ["/opt/ha/scripts/erp_stop.sh"]
    assert imported["Monitor/check"] == {"process": {"names": ["erpd"], "patterns": ["*ora_pmon*"]}, "action": "Alert"}
    assert len(imported) == 7
    assert not has_message("\n".join(result.skipped), "import_v5.disk_required")


def test_addresses_are_found_beside_a_failover_condition() -> None:
    settings = "FAILOVER_CONDITION_MANAGEMENT=/opt/check\nHA_DB_PASSWORD=s3cr3t\nHA_DB_PASSWORD=s3cr3t\n"
    result = translate({"hasys_variable_opt.sh": settings, "up.sh": "ip addr add 192.0.2.5/24 dev eth0"})
    assert [obj["kind"] for obj in result.objects] == ["Group", "Monitor", "VirtualIP"]
    assert "s3cr3t" not in result.render_manifest("x")


def test_every_file_is_mentioned() -> None:
    files = {**HA_SYS_INSTALLATION, "bin/daemon": None, "README": "text", "HA_APP_COMSRT.sh": "#!/bin/sh\n"}
    result = translate({**files})
    report = "\n".join([*result.skipped, *result.notes, *result.unneeded])
    assert [path for path in files if path not in report] == ["hasys_variable_opt.sh"]


@pytest.mark.parametrize(
    ("path", "text", "code"),
    [
        ("hasys_start.sh", "/opt/x", "import_v5.own_file"),
        ("start_all.sh", "nohup /opt/ha/bin/hb_daemon &", "import_v5.own_file"),
        ("start.sh.bak", "/opt/x", "import_v5.old_copy"),
        ("start_20240101.sh", "/opt/x", "import_v5.old_copy"),
        ("HA_APP_FCONDITION.sh", "/opt/x", "import_v5.condition_disabled"),
        ("backup.sh", "mount /dev/sdc1 /backup", "import_v5.unrecognized_file"),
        ("restart.sh", "/opt/x", "import_v5.unrecognized_file"),
        ("cleanup.sh", "kill $(pidof erpd)", "import_v5.unrecognized_file"),
    ],
)
def test_other_scripts_are_reported_and_not_started(path: str, text: str, code: str) -> None:
    result = translate({path: f"#!/bin/sh\n{text}\n"})
    assert list(specs(result)) == ["Group/erp"]
    assert any(line.startswith(path) and has_message(line, code) for line in result.skipped)


def test_lines_that_a_resource_replaces_or_that_no_fence_undoes_are_reported() -> None:
    result = translate({"up.sh": "ip addr add 192.0.2.5/24 dev eth0\nmount LABEL=a /a\nmount /dev/sdb1 /etc\n/opt/x\n"})
    assert [obj["kind"] for obj in result.objects] == ["Group", "VirtualIP", "Application"]
    assert result.objects[-1]["spec"]["start"]["command"] == ["/bin/sh", "/opt/ha/up.sh"]
    first, *others = [line for line in result.skipped if line.startswith("up.sh:")]
    assert has_message(first, "import_v5.remove_line")
    assert [has_message(line, "import_v5.unmanaged_command") for line in others] == [True, True]


def test_init_script_gets_its_actions_as_arguments() -> None:
    text = '#!/bin/sh\ncase "$1" in\n start) /opt/x ;;\n stop) /opt/y ;;\n status) /opt/z ;;\nesac\n'
    spec = specs(translate({"tomcat": text}))["Application/tomcat"]
    assert [spec[action]["command"][1] for action in ("start", "stop", "status")] == ["start", "stop", "status"]


def test_script_that_another_one_calls_is_not_started_twice() -> None:
    result = translate({"start.sh": "su - db -c '/opt/ha/db_start.sh now'\n", "db_start.sh": "/opt/db\n"})
    assert list(specs(result)) == ["Group/erp", "Application/application"]


def test_directory_with_the_files_of_two_servers_is_refused() -> None:
    with pytest.raises(Refused, match=pattern("import_v5.no_installation")):
        translate_installation({f"{server}/hasys_variable_opt.sh": "" for server in "ab"}, "/opt", OPTIONS)


DOCUMENTED_VARIABLES = {
    "HB_GRPN": "GROUP-Linux", "HB_SYSN": "n1", "HB_TCPG": "192.0.2.1", "HB_TCPG1": "192.0.2.2",
    "HB_TCPH": "198.51.100.1", "HB_TCPH1": "198.51.100.2", "HB_GATEWAYIP": "192.0.2.254", "HB_SCKH": 29954,
    "HB_SCKG": 29955, "HM_SCKS": 29956, "HM_SCKR": 29957, "HB_WEB_REPT_PORT": 49990, "HB_WEB_SMSP_PORT": 49991,
    "HB_WEB_SERVER_USE": "Y", "HB_WEB_SERVER_IP": "192.0.2.9", "HB_WEB_SERVER_REMOTE": "Y", "HB_LOG_MANAGEMENT": "N",
    "HB_LOG_SIZE": 10, "SHARED_DISK_MANAGEMENT_WAIT_TIME": 60, "FAILOVER_CONDITION_MANAGEMENT": "Y",
    "FCONDITION_WTIME": 60, "DSYNC_RECONNECT_RCNT": 6, "DSYNC_RECONNECT_WTIME": 30, "HA_APP_COMSRT_WT": 60,
}  # fmt: skip
DOCUMENTED_FILES: dict[str, str | None] = {
    "hasys_variable_opt.sh": "".join(f"export {name}={value}\n" for name, value in DOCUMENTED_VARIABLES.items()),
    "bin/HA_APP_COMSRT": "/opt/agent/start\n/opt/ha/bin/hb_report\n",
    "bin/HA_APP_COMSHT.sh": "#!/bin/sh\n/opt/agent/stop\n",
    "bin/HA_APP_FCONDITION": "#!/bin/sh\nif [ -f /run/ready ]; then\n  /opt/ha/bin/ha_signal\nfi\n",
    "disk_up.sh": "mount -t xfs /dev/disk/by-id/wwn-1 /erp\n",
}


def test_documented_variables_and_fixed_scripts_are_converted() -> None:
    result = translate(DOCUMENTED_FILES)
    imported = specs(result)
    assert imported["Group/erp"]["failover"] == {"gates": ["failover-condition"]}
    assert imported["Monitor/failover-condition"]["script"] == {"command": ["/opt/ha/bin/HA_APP_FCONDITION"]}
    assert imported["Monitor/failover-condition"]["interval"] == imported["SharedDisk/erp"]["unmountTimeout"] == "60s"
    assert imported["Monitor/gateway"]["ping"] == {"addresses": ["192.0.2.254"]}
    assert result.commands == [
        f"hasys config set {node} log.size=10MiB commonStart.command='/bin/sh /opt/ha/bin/HA_APP_COMSRT' "
        "commonStart.onFailure=Continue commonStart.wait=60s commonStop.command=/opt/ha/bin/HA_APP_COMSHT.sh"
        for node in ("n1", "n2")
    ]
    assert f"#   {result.commands[0]}\n" in result.render_manifest("x")
    assert len(result.unneeded) == 10
    assert [line.split(": ")[0] for line in result.skipped] == [
        "bin/HA_APP_FCONDITION:3", "bin/HA_APP_COMSRT:2", "line 1, 2, 3, 4, 5, 6", "line 22", "line 23",
    ]  # fmt: skip


@pytest.mark.parametrize(
    "files",
    [
        {"bin/HA_APP_FCONDITION": "# Add your condition.\n/opt/ha/bin/ha_signal\nexit 0\n"},
        {"n2/HA_APP_FCONDITION": "/x"},
    ],
    ids=["only the signal", "ambiguous"],
)
def test_unusable_condition_script_is_reported_and_blocks_no_failover(files: dict[str, str | None]) -> None:
    result = translate(DOCUMENTED_FILES | files)
    assert "failover" not in specs(result)["Group/erp"]
    assert "bin/HA_APP_FCONDITION: " in result.render_manifest("x")
