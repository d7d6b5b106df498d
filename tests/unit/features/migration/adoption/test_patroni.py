"""Test what the adoption of Patroni reads from the live setup, and what it refuses and announces."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hasys.features.migration.adoption.patroni import plan
from hasys.features.migration.adoption.patroni.installation import read_installation
from hasys.features.migration.adoption.patroni.plan import LiveCluster, Member, StepSettings
from hasys.features.migration.adoption.patroni.rest_api import ConcurrentChange, RestApi
from hasys.features.migration.adoption.patroni.steps import _LocalMember
from hasys.features.migration.adoption.patroni.vip_manager import VipManager, find_vip_managers
from hasys.model.errors import Refused
from hasys.util import commands
from tests.proofs import proves

pytestmark = proves("J10")

LEADER = Member("pg-1", "n1", "http://192.0.2.1:8008/patroni", ("192.0.2.1",), is_leader=True)
STANDBY = Member("pg.Two", "n2", "http://192.0.2.2:8008/patroni", ("192.0.2.2",))
CLUSTER = LiveCluster({"restapi": {"listen": "192.0.2.1:8008"}}, {"ttl": 30}, [LEADER, STANDBY])


def with_standby(**changes: Any) -> LiveCluster:
    return replace(CLUSTER, members=[LEADER, replace(STANDBY, **changes)])


def with_config(**sections: Mapping[str, object]) -> LiveCluster:
    return replace(CLUSTER, config={**CLUSTER.config, **sections})


def fake_systemd(monkeypatch: pytest.MonkeyPatch, unit: str, properties: str) -> None:
    def run(command: Sequence[str], **options: object) -> commands.Result:
        output = properties if "show" in command else f"{unit} loaded active running x\n"
        return commands.Result(command, 0, output.encode())

    monkeypatch.setattr(commands, "run", run)


def exec_start(argv: str) -> str:
    return f"ExecStart={{ path={argv.split()[0]} ; argv[]={argv} ; ignore_errors=no ; pid=0 }}\n"


@pytest.mark.parametrize(
    ("cluster", "code"),
    [
        (replace(CLUSTER, dynamic={"ttl": 30, "pause": True}), "paused"),
        (replace(CLUSTER, dynamic={"pause": False}), "empty_config"),
        (replace(CLUSTER, has_scheduled_switchover=True), "scheduled"),
        (replace(CLUSTER, members=[STANDBY]), "no_leader"),
        (with_standby(port=5433), "ports_differ"),
        (with_standby(node=""), "not_a_node"),
        (with_standby(node="n1"), "two_members"),
        (with_standby(is_replicating=False), "not_streaming"),
        (with_standby(lag=2 << 20), "lagging"),
        (with_standby(tags={"replicatefrom": "pg-1"}), "cascading"),
        (replace(CLUSTER, dynamic={"postgresql": {"callbacks": {"on_start": "/x"}}}), "callbacks"),
        (with_config(watchdog={"mode": "required"}), "watchdog"),
        (with_config(restapi={"listen": ":8008", "keyfile_password": "x"}), "encrypted_key"),
        (with_config(postgresql={"parameters": {"synchronous_standby_names": 'barman, "PG-1"'}}), "foreign_standby"),
        (with_config(postgresql={"recovery_conf": {"recovery_min_apply_delay": "1h"}}), "delayed"),
    ],
)
def test_each_obstacle_is_reported_alone(cluster: LiveCluster, code: str) -> None:
    assert [getattr(text, "code", "") for text in plan.find_obstacles(cluster)] == [f"adopt_patroni.{code}"]


def test_lag_within_patronis_own_limit_is_no_obstacle() -> None:
    assert not list(
        plan.find_obstacles(replace(with_standby(lag=2 << 20), dynamic={"maximum_lag_on_failover": 4 << 20}))
    )


def test_member_slots_have_patronis_names_and_are_never_permanent() -> None:
    handover = plan.build_handover({}, {"slots": {"feed": None, "pg_1": None}}, {"n1": "pg-1", "n2": "pg.Two@b"})
    assert handover.member_slots == {"n1": "pg_1", "n2": "pg_twou0064b"}
    assert handover.permanent_slots == ["feed"]
    assert plan.build_handover({"postgresql": {"use_slots": False}}, {}, {"n1": "pg-1"}).member_slots == {}


def test_slots_that_patroni_would_drop_are_found() -> None:
    is_logical = dict.fromkeys(["hasys_member_n2", "hasys_archive", "pg_1", "barman", "new"], False)
    is_logical |= dict.fromkeys(["feed", "cdc"], True)
    dynamic: dict[str, Any] = {"slots": {"feed": {}}, "ignore_slots": [{"name": "barman"}]}
    assert plan.find_unknown_slots(is_logical, dynamic, ["pg-1"]) == ["cdc", "new"]
    dynamic["ignore_slots"].append({"type": "logical"})
    assert plan.find_unknown_slots(is_logical, dynamic, ["pg-1"]) == ["new"]


def test_checks_are_no_more_exposed_than_patronis() -> None:
    assert plan.build_checks_spec(with_standby(tags={"noloadbalance": True})) == {
        "port": 8008,
        "addresses": ["192.0.2.1", "192.0.2.2"],
        "noLoadBalance": ["n2"],
    }
    api = {"listen": "[::]:8009", "certfile": "/c", "cafile": "/ca", "verify_client": "required"}
    assert plan.build_checks_spec(with_config(restapi=api)) == {
        "port": 8009,
        "certificateFile": "/c",
        "clientCaFile": "/ca",
    }


def test_plan_lists_only_the_settings_that_change() -> None:
    values = {"ssl": "on", "fsync": "off", "wal_receiver_timeout": "60000", "max_wal_senders": "3"}
    changes = list(plan.describe_changes(CLUSTER, "patroni.service", [], values))
    assert changes[-3:] == [
        "fsync changes from 'off' to 'on'",
        "wal_receiver_timeout changes from '60000ms' to '5000ms'",
        "max_wal_senders changes to 10 at the next restart",
    ]
    assert not any(change.startswith("ssl") for change in changes)


def test_step_settings_survive_the_store() -> None:
    settings = StepSettings("patroni.service", "", {"n1": "a b"}, {"n1": LEADER.api_url}, ["vip-manager.service"])
    assert StepSettings.from_map(settings.to_map()) == settings


def test_configuration_comes_from_the_units_directory_and_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "1.yml").write_text("scope: a\nrestapi: {listen: ':1', certfile: /c}\n")
    (tmp_path / "2.yaml").write_text("scope: b\n")
    variables = f"Environment=CONF={tmp_path} PATRONI_RESTAPI_LISTEN=:2\nUser=postgres\n"
    fake_systemd(monkeypatch, "patroni.service", exec_start("/usr/bin/python3 /opt/v/bin/patroni ${CONF}") + variables)
    installation = read_installation("patroni.service")
    assert installation.config == {"scope": "b", "restapi": {"listen": ":2", "certfile": "/c"}}
    assert (installation.program, installation.user) == (Path("/opt/v/bin/patroni"), "postgres")


def test_syntax_error_does_not_reveal_a_password(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "p.yml").write_text("password: hunter2: x\n")
    fake_systemd(monkeypatch, "patroni.service", exec_start(f"/usr/bin/patroni {tmp_path}/p.yml"))
    with pytest.raises(Refused, match="cannot read") as error:
        read_installation("patroni.service")
    assert "hunter2" not in str(error.value)


def test_vip_manager_is_read_from_its_file_variables_and_options(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "v.yml").write_text("ip: 192.0.2.9\nnetmask: 16\ntrigger-key: /service/shop/leader\n")
    start = exec_start(f"/usr/bin/vip-manager --config={tmp_path}/v.yml --ip= -iface eth1")
    fake_systemd(monkeypatch, "vip-manager.service", start + "Environment=VIP_MASK=24\n")
    assert find_vip_managers("shop") == [VipManager("vip-manager.service", "192.0.2.9/24", "eth1")]
    assert find_vip_managers("other") == []
    for variable in ("VIP_MANAGER_TYPE=hetzner", "VIP_TRIGGER_KEY=/replica", "VIP_IP=x"):
        fake_systemd(monkeypatch, "vip-manager.service", f"{start}Environment={variable}\n")
        with pytest.raises(Refused, match="cannot take it over"):
            find_vip_managers("shop")


def test_silent_patroni_does_not_fail_optional_wait_for_synchronous_standby() -> None:
    member = Mock()
    member._api.get.side_effect = [Refused("no answer"), {"members": [{"role": "sync_standby"}]}]
    assert [_LocalMember._has_synchronous_standby(member) for _ in range(2)] == [False, True]


@pytest.mark.usefixtures("instant_waits")
def test_pause_is_repeated_after_conflict_until_timeout() -> None:
    member, conflict = Mock(), ConcurrentChange("HTTP 409 Conflict")
    member._api.set_paused.side_effect = [conflict, None]
    _LocalMember._set_paused(member, True)
    assert member._api.set_paused.call_count == 2
    member._api.set_paused.side_effect = conflict
    with pytest.raises(Refused, match="409"):
        _LocalMember._set_paused(member, True)


@pytest.mark.parametrize(("status", "expected"), [(409, ConcurrentChange), (503, Refused)])
def test_conflict_is_recognized_by_its_http_status(
    monkeypatch: pytest.MonkeyPatch, status: int, expected: type[Refused]
) -> None:
    connection = Mock(getresponse=lambda: Mock(status=status, reason="after 409 attempts"))
    monkeypatch.setattr(RestApi, "_connect", lambda _: connection)
    with pytest.raises(Refused) as raised:
        RestApi({}, "http://localhost:8008").set_paused(True)
    assert raised.type is expected
