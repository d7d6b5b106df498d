"""Tests that ``hasys config import`` preserves the meaning of common configuration idioms and refuses other products'
files.
"""

import os
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hasys.cli.main import app
from hasys.features.migration.importing import hasys_v5, keepalived
from hasys.features.migration.importing.result import ImportResult
from tests.support.cli.import_results import specs, validation_errors
from tests.support.messages import has_message

NODES = ["n1", "n2"]
SUCCESS_STATUSES = [*range(200, 209), 226]


def vrrp_instance(name: str, host: int, *lines: str) -> str:
    body = "\n".join(lines)
    return f"vrrp_instance {name} {{\ninterface eth0\n{body}\nvirtual_ipaddress {{ 192.0.2.{host}/24 }}\n}}\n"


def with_track_script(script: str, *lines: str) -> str:
    body = "\n".join(lines)
    return f'vrrp_script check {{\nscript "{script}"\n{body}\n}}\n' + vrrp_instance("web", 10, "track_script { check }")


def with_virtual_server(real_server_body: str) -> str:
    server = (
        "virtual_server 192.0.2.10 5432 {\ndelay_loop 4\nlb_kind DR\n"
        f"real_server 192.0.2.1 5432 {{\n{real_server_body}\n}}\n}}\n"
    )
    return vrrp_instance("db", 10) + server


def preferred_node(result: ImportResult, group: str) -> str:
    return str(max(specs(result)[f"Group/{group}"]["nodes"], key=lambda node: node["priority"])["name"])


def run_import(product: str, text: str) -> Result:
    return CliRunner().invoke(app, ["config", "import", product, "-", "--node", "n1", "--node", "n2"], input=text)


@pytest.mark.parametrize("preemption", ["", "nopreempt"])
def test_active_active_instances_that_all_start_as_backup_prefer_different_nodes(preemption: str) -> None:
    text = vrrp_instance("low", 10, "state BACKUP", "priority 90", preemption)
    text += vrrp_instance("high", 11, "state BACKUP", "priority 110", preemption)
    result = keepalived.translate(text, NODES)
    assert (preferred_node(result, "low"), preferred_node(result, "high")) == ("n2", "n1")


@pytest.mark.parametrize(("weight", "action"), [("weight 30", "Prefer"), ("weight -30", "Prefer"), ("", "Failover")])
def test_check_with_weight_only_changes_the_preference(weight: str, action: str) -> None:
    result = keepalived.translate(with_track_script("/opt/is-leader", weight), NODES)
    assert specs(result)["Monitor/check"]["action"] == action
    assert validation_errors(result) == []


@pytest.mark.parametrize(
    ("content", "refused"),
    [
        ("pidof haproxy || systemctl stop keepalived.service", True),
        ("if ! pidof haproxy; then\n  /etc/init.d/keepalived stop\nfi", True),
        ("pidof haproxy || kill $(cat /run/keepalived.pid)", True),
        ("# systemctl stop keepalived\npidof haproxy", False),
        ("killall -0 haproxy >> /etc/keepalived/log", False),
        ("systemctl restart nginx >> /var/log/keepalived-state.log", False),
        ('if true; then echo "keepalived stop" >> /tmp/log; fi', False),
        ("ps ax | grep nginx | grep -v keepalived", False),
        ("echo secret | sudo -S systemctl stop keepalived", True),
    ],
)
def test_check_script_that_stops_keepalived_is_refused(tmp_path: Path, content: str, refused: bool) -> None:
    (tmp_path / "check.sh").write_text(content)
    for command in (f"{tmp_path}/check.sh", f"/bin/sh {tmp_path}/check.sh"):
        result = run_import("keepalived", with_track_script(command))
        assert result.exit_code == int(refused)
        assert has_message(result.stderr, "keepalived.script_stops_keepalived") == refused
        assert not has_message(result.stderr, "keepalived.script_unreadable")


def test_inline_check_that_stops_keepalived_is_refused() -> None:
    assert has_message(
        run_import("keepalived", with_track_script("pidof nginx || killall keepalived")).stderr,
        "keepalived.script_stops_keepalived",
    )


@pytest.mark.parametrize("name", ["missing", "pipe"])
def test_unreadable_check_script_is_reported(tmp_path: Path, name: str) -> None:
    os.mkfifo(tmp_path / "pipe")
    assert has_message(
        run_import("keepalived", with_track_script(str(tmp_path / name))).stderr,
        "keepalived.script_unreadable",
        path=tmp_path / name,
    )


@pytest.mark.parametrize(
    ("checker", "check"),
    [
        ("TCP_CHECK { }", {"tcp": {"port": 5432}}),
        ("MISC_CHECK { misc_path /opt/alive }", {"script": {"command": ["/opt/alive"]}}),
        (
            "SSL_GET { connect_port 8008\nurl { path /up\nstatus_code 200 } }",
            {"http": {"url": "https://127.0.0.1:8008/up", "statuses": [200], "insecure": True}},
        ),
    ],
)
def test_virtual_server_that_only_checks_its_own_node_becomes_monitor(checker: str, check: dict[str, object]) -> None:
    result = keepalived.translate(
        with_virtual_server(f"notify_down /opt/down.sh\n{checker}"), NODES, lambda _: "pkill keepalived"
    )
    assert specs(result)["Monitor/port-5432"] == {"interval": "4s", **check, "on": "All", "action": "Failover"}
    assert not any(obj["kind"] == "LoadBalancer" for obj in result.objects)
    assert (result.skipped, validation_errors(result)) == ([], [])


def test_single_real_server_stays_load_balancer_when_notify_down_only_mails() -> None:
    result = keepalived.translate(
        with_virtual_server("notify_down /opt/down.sh\nTCP_CHECK { }"), NODES, lambda _: "mail root"
    )
    assert "LoadBalancer/balancer-5432" in specs(result)


@pytest.mark.parametrize(
    ("setting", "statuses", "translated"),
    [
        ("status_code 204 404", [204, 404], True),
        ("status_code 301-303", [301, 302, 303], True),
        ("status_code 200\nstatus_code 503", [200, 503], True),
        ("status_code 200-299 401", [*SUCCESS_STATUSES, 401], True),
        ("", SUCCESS_STATUSES, True),
        ("status_code ok", SUCCESS_STATUSES, False),
        ("status_code 100-599", SUCCESS_STATUSES, False),
    ],
)
def test_check_accepts_same_statuses_as_keepalived(setting: str, statuses: list[int], translated: bool) -> None:
    result = keepalived.translate(with_virtual_server(f"HTTP_GET {{ url {{ path /\n{setting}\n}} }}"), NODES)
    assert specs(result)["LoadBalancer/balancer-5432"]["check"]["http"]["statuses"] == statuses
    assert (not result.skipped, validation_errors(result)) == (translated, [])


@pytest.mark.parametrize("line", ["interface 192.0.2.1", "track_interface { 192.0.2.1 }"])
def test_ip_address_is_not_taken_for_interface(line: str) -> None:
    result = keepalived.translate(vrrp_instance("web", 10, line), NODES)
    assert any(has_message(text, "keepalived.address_as_interface", name="192.0.2.1") for text in result.skipped)
    assert "'192.0.2.1'" not in repr(result.objects)


@pytest.mark.parametrize("product", ["keepalived", "hasys-v5"])
@pytest.mark.parametrize(
    ("text", "other"),
    [("scope: shop\nrestapi:\n  listen: 0.0.0.0:8008\n", "patroni"), ("<cib>\n</cib>\n", "pacemaker")],
)
def test_file_of_another_product_is_refused(product: str, text: str, other: str) -> None:
    result = run_import(product, text)
    assert (result.exit_code, result.stdout) == (1, "")
    assert has_message(result.stderr, "cli_import.other_product", product=other)


@pytest.mark.parametrize("product", ["keepalived", "hasys-v5"])
@pytest.mark.parametrize("text", ["", "PORT=80\n"])
def test_file_of_no_product_is_refused(product: str, text: str) -> None:
    result = run_import(product, text)
    assert (result.exit_code, result.stdout) == (1, "")
    assert has_message(
        result.stderr,
        "cli_import.no_keepalived_instance" if product == "keepalived" else "cli_import.no_hasys_variables",
    )


def test_servers_without_a_heartbeat_network_get_one_address_each() -> None:
    text = "HB_TCPG=192.0.2.1\nHB_TCPH=192.0.2.1\nHB_TCPG1=192.0.2.2\nHB_TCPH1=192.0.2.2\n"
    (line,) = hasys_v5.translate(text, hasys_v5.ImportOptions("web", NODES)).skipped
    assert "--node n1=192.0.2.1 --node n2=192.0.2.2 " in line
