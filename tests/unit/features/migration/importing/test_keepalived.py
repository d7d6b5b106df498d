"""Tests for ``hasys config import keepalived``. Each line is translated as in keepalived.conf(5), or is reported."""

from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from hypothesis import example, given, settings
from hypothesis import strategies as st

from hasys.api.schema.manifest import load
from hasys.cli.main import app
from hasys.features.migration.importing import keepalived
from hasys.features.migration.importing.keepalived import preprocessor
from hasys.features.migration.importing.keepalived.parser import parse
from hasys.features.migration.importing.result import ImportResult
from tests.support.cli.import_results import specs, validation_errors
from tests.support.messages import ends_with_message, english, has_message

NODES = ["n1", "n2"]
FULL_CONFIG = """
! a comment
global_defs { router_id LVS_1 }
vrrp_sync_group BOTH { group { VI_1
    VI_2 } }
vrrp_instance VI_1
{
    state MASTER
    interface ens3
    virtual_router_id 51
    priority 150
    authentication { auth_type PASS
       auth_pass 1111 }
    virtual_ipaddress {
        192.0.2.10/24 dev ens4   # two words
        192.0.2.11
    }
    notify_master "/etc/keepalived/up.sh now"
    notify_backup /etc/keepalived/down.sh
}
vrrp_instance VI_2 { interface ens5
 priority 150
 virtual_ipaddress { 2001:db8::5/64 } }
vrrp_instance alone { state BACKUP
 priority 100
 virtual_ipaddress { 198.51.100.1/24 } }
"""


def import_instance(body: str, before: str = "", nodes: list[str] = NODES) -> ImportResult:
    """Import a configuration with one VRRP instance that has an address and the lines in ``body``."""
    text = f"{before}\nvrrp_instance VI_1 {{\ninterface eth0\nvirtual_ipaddress {{ 192.0.2.10/24 }}\n{body}\n}}\n"
    return keepalived.translate(text, nodes)


def test_instances_become_groups_and_notify_scripts_become_a_command() -> None:
    result = keepalived.translate(FULL_CONFIG, NODES)
    imported = specs(result)
    assert imported["Group/both"]["nodes"] == [{"name": "n1", "priority": 150}, {"name": "n2", "priority": 100}]
    assert imported["Group/alone"]["nodes"] == [{"name": "n1", "priority": 100}, {"name": "n2", "priority": 150}]
    assert imported["Command/notify"] == {
        "run": {"command": ["/etc/keepalived/up.sh", "now"]},
        "standby": {"command": ["/etc/keepalived/down.sh"]},
        "standbyNeedsActive": True,
        "fault": {"command": ["true"]},
        "onStartFailure": "Continue",
        "after": ["ip-192-0-2-10", "ip-192-0-2-11", "ip-2001-db8-5"],  # The addresses are up when it runs.
    }
    assert imported["VirtualIP/ip-192-0-2-10"] == {"address": "192.0.2.10/24", "interface": "ens4"}
    assert imported["VirtualIP/ip-192-0-2-11"]["address"] == "192.0.2.11/32"
    assert imported["VirtualIP/ip-2001-db8-5"] == {"address": "2001:db8::5/64", "interface": "ens5"}
    assert validation_errors(result) == []
    assert result.skipped == [
        "line 3: global_defs: router_id LVS_1: " + english("keepalived.global_settings"),
        "line 10: virtual_router_id 51: " + english("keepalived.no_vrrp"),
        "line 12: authentication: auth_type PASS: " + english("keepalived.authentication"),
        "line 13: authentication: auth_pass ...: " + english("keepalived.authentication"),
    ]


# ---------------------------------------------------------------- Parsing.
def preprocess(text: str, host: str = "n1") -> list[str]:
    return [line.text for line in preprocessor.preprocess(text, host).effective]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a b#c", ["a b"]),
        ("a!b", ["a"]),
        ('a "b # c ! d" e # f', ['a "b # c ! d" e']),
        (r"a \# b", ["a # b"]),
        ("$X=1#one\na $X", ["a 1"]),
        ("$A=10.0.${B}\n$B=1\n${A}.2\n$B=3\n${A}.2", ["10.0.1.2", "10.0.3.2"]),
        ("$A=1\na $AB ${B} $A/24", ["a $AB ${B} $A/24"]),
        (
            "$I= \\\n  a ${N} { \\\n  @n1 b \\\n  @n2 c \\\n }\n$N=1\n$I\n$N=2\n${I}",
            ["a 1 {", "b", "}", "a 2 {", "b", "}"],
        ),
        ("@n1 a\n@n2 b\n@^n1 c\n@^n2 d", ["a", "d"]),
        ("a ${_HASH} ${_INSTANCE}", ["a # n1"]),
    ],
)
def test_comments_definitions_and_conditionals_follow_keepalived(text: str, expected: list[str]) -> None:
    assert preprocess(text) == expected


@pytest.mark.parametrize("text", ["$A=$A\n$A", "$A=${A}${A}\n$A", "$A= \\\n$B \\\n$B\n$B= \\\n$A \\\n$A\n$A"])
def test_recursive_definitions_terminate(text: str) -> None:
    preprocessed = preprocessor.preprocess(text, "n1")
    assert any(has_message(reason, "keepalived.endless_expansion") for _, reason in preprocessed.skipped)
    assert len(preprocessed.skipped) < 50_000


def test_both_quote_styles_and_braces_without_spaces_are_parsed() -> None:
    entries, faults = parse(preprocessor.preprocess("""a "b c" 'd e'{f{g}h}i "j {""", "n1").effective)
    assert [(e.words, [i.words for i in e.children]) for e in entries] == [
        (("a", "b c", "d e"), [("f",), ("h",)]), (("i", '"j {'), []),
    ]  # fmt: skip
    assert faults == []


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("vrrp_instance A {\n priority 1\n", "line 2: " + english("keepalived.missing_brace")),
        ("}\n", "line 1: " + english("keepalived.unexpected_brace")),
        ("a {" * 40, "line 1: " + english("keepalived.nested_too_deeply")),
        (
            "vrrp_instance A { virtual_ipaddress {\n nonsense } }",
            "line 2: virtual_ipaddress: nonsense: " + english("importer.not_an_ip_address"),
        ),
        ("nonsense here", "line 1: nonsense here: " + english("keepalived.unknown_setting")),
        ("include conf.d/*", "line 1: include conf.d/*: " + english("keepalived.include_unsupported")),
        ("~SEQ(N, 1, 3) a $N", "line 1: ~SEQ(N, 1, 3) a $N: " + english("keepalived.sequence_unsupported")),
        ("$A=1", "line 1: $A=1: " + english("keepalived.unused_definition", name="A")),
        (
            "vrrp_instance A { }\nvrrp_instance A {\n vrf b }",
            "line 3: vrf b: " + english("keepalived.duplicate_block", name="A", line=1),
        ),
        (
            "vrrp_instance A { }\nvrrp_sync_group G { group { A\nB } }",
            "line 3: group: B: " + english("keepalived.instance_not_found", name="B", hint=""),
        ),
        (
            "vrrp_instance A { }\nvrrp_script s { script /a }\nvrrp_script s {\n script /b }",
            "line 4: script /b: " + english("keepalived.duplicate_block", name="s", line=2),
        ),
        (
            "vrrp_sync_group G { group { A }\nnotify_master /x }",
            "line 2: notify_master /x: " + english("keepalived.empty_sync_group"),
        ),
    ],
)
def test_unparsable_input_is_reported_with_line_number(text: str, fault: str) -> None:
    skipped = keepalived.translate(text, ["n1"]).skipped
    assert [line for line in skipped if line.startswith(fault)], skipped


# ---------------------------------------------------------------- Scripts.
@pytest.mark.parametrize(
    ("setting", "run"),
    [
        ("/x.sh ops dba", {"command": ["/x.sh"], "user": "ops"}),
        ("\"/x.sh a 'b c'\" ops", {"command": ["/x.sh", "a", "b c"], "user": "ops"}),
        ("'/x.sh a'", {"command": ["/x.sh", "a"]}),
        (r'"/x.sh \"a b\""', {"command": ["/x.sh", '"a', 'b"']}),  # As in the keepalived manual.
        ('"/one.sh && /two.sh"', {"command": ["/bin/sh", "-c", "/one.sh && /two.sh"]}),
        ('"/x.sh > /dev/null 2>&1"', {"command": ["/bin/sh", "-c", "/x.sh > /dev/null 2>&1"]}),
        ('"</dev/tcp/127.0.0.1/80"', {"command": ["/bin/bash", "-c", "</dev/tcp/127.0.0.1/80"]}),
        ("\"/x.sh 'a;b'\"", {"command": ["/x.sh", "a;b"]}),
    ],
)
def test_script_is_followed_by_user_and_group_and_quotes_enclose_arguments(setting: str, run: Any) -> None:
    assert specs(import_instance(f"notify_master {setting}"))["Command/notify"]["run"] == run


def test_lone_notify_backup_and_sync_group_scripts_are_translated() -> None:
    assert specs(import_instance("notify_backup /down.sh"))["Command/notify"]["standby"] == {"command": ["/down.sh"]}
    sync = "vrrp_sync_group G { group { VI_1 }\nnotify_master /up.sh\nnotify_backup /down.sh\nnotify /any.sh }"
    result = import_instance("notify_master /first.sh", sync)
    imported = specs(result)
    assert [imported[f"Command/notify{n}"]["run"]["command"] for n in ("", "-2", "-3")] == [
        ["/first.sh"], ["/up.sh"], ["/any.sh", "GROUP", "G", "MASTER", "0"],
    ]  # fmt: skip
    assert imported["Command/notify-3"]["standby"] == {"command": ["/any.sh", "GROUP", "G", "BACKUP", "0"]}
    assert validation_errors(result) == []


def test_generic_notify_script_gets_state_and_runs_as_script_user() -> None:
    result = import_instance("priority 120\nnotify '/any.sh x'", "global_defs { script_user ops }")
    assert specs(result)["Command/notify"] == {
        "run": {"command": ["/any.sh", "x", "INSTANCE", "VI_1", "MASTER", "120"], "user": "ops"},
        "standby": {"command": ["/any.sh", "x", "INSTANCE", "VI_1", "BACKUP", "120"], "user": "ops"},
        "standbyNeedsActive": True,
        "fault": {"command": ["/any.sh", "x", "INSTANCE", "VI_1", "FAULT", "120"], "user": "ops"},
        "onStartFailure": "Continue",
        "after": ["ip-192-0-2-10"],
    }


def test_first_duplicate_notify_script_wins_as_in_keepalived() -> None:
    result = import_instance("notify_master /a\nnotify_master /b")
    assert specs(result)["Command/notify"]["run"] == {"command": ["/a"]}
    assert result.skipped == ["line 6: notify_master /b: " + english("keepalived.duplicate_setting", line=5)]


# ---------------------------------------------------------------- Node preference.
@pytest.mark.parametrize(
    ("body", "priorities", "failback"),
    [
        ("state MASTER\npriority 101", [101, 51], "1s"),
        ("state BACKUP\npriority 100", [100, 150], "1s"),
        ("state BACKUP\nnopreempt\npriority 101", [101, 51], None),
        ("state BACKUP\npreempt_delay 300\npriority 101", [101, 51], "300s"),
        ("@n1 priority 90\n@n2 priority 120\nstate BACKUP\npreempt", [90, 120], "1s"),
    ],
)
def test_priority_state_and_preemption_determine_preferred_node_and_failback(
    body: str, priorities: list[int], failback: str | None
) -> None:
    result = import_instance(body)
    group = specs(result)["Group/vi-1"]
    assert [node["priority"] for node in group["nodes"]] == priorities
    assert group.get("failover") == (None if failback is None else {"failback": {"quiet": failback}})
    assert result.skipped == []
    assert validation_errors(result) == []


# ---------------------------------------------------------------- Addresses, routes and rules.
def test_address_options_other_than_interface_and_prefix_are_reported() -> None:
    result = import_instance("""virtual_ipaddress {
        192.0.2.11/24 dev eth1 label eth1:1 scope global
        192.0.2.12/24 noprefixroute home -nodad use_vmac dev eth2
        192.0.2.10
        192.0.2.255/24
        ${VIP}/24
    }""")
    imported = specs(result)
    assert imported["VirtualIP/ip-192-0-2-11"]["interface"] == "eth1"
    assert imported["VirtualIP/ip-192-0-2-12"]["interface"] == "eth2"
    assert [line.partition(": virtual_ipaddress: ")[2] for line in result.skipped] == [
        "192.0.2.11/24 dev eth1 label eth1:1 scope global: "
        + english("keepalived.options_dropped", options="label eth1:1"),
        "192.0.2.12/24 noprefixroute home -nodad use_vmac dev eth2: "
        + english("keepalived.options_dropped", options="noprefixroute, home, -nodad, use_vmac"),
        "192.0.2.10: " + english("keepalived.duplicate_address", line=4),
        "192.0.2.255/24: " + english("format.broadcast_address", address="192.0.2.255", network="192.0.2.0/24"),
        "${VIP}/24: " + english("keepalived.placeholder"),
    ]


def test_interface_name_can_differ_per_node() -> None:
    result = import_instance("@n1 interface ens3\n@n2 interface ens5\n@n2 notify_master /x\n@main advert_int 1")
    assert specs(result)["VirtualIP/ip-192-0-2-10"]["interface"] == {"n1": "ens3", "n2": "ens5"}
    assert [line for line in result.skipped if "@" in line] == [
        "line 7: @n2 notify_master /x: " + english("keepalived.host_specific", host="n2"),
        "line 8: @main advert_int 1: " + english("keepalived.unknown_host", host="main", node="n1"),
    ]


def test_routes_and_rules_become_ip_commands() -> None:
    result = import_instance("""virtual_routes {
        src 192.0.2.10 to 198.51.100.0/24 gw 192.0.2.1 dev eth0 no_track
        2001:db8:1::/48 via 2001:db8::1
        198.51.101.0/24 via 192.0.2.1 or 192.0.2.2
    }
    virtual_rules { to 192.0.2.0/24 table 1 }""")
    imported = specs(result)
    route = ["src", "192.0.2.10", "198.51.100.0/24", "via", "192.0.2.1", "dev", "eth0"]
    assert imported["Command/route"]["run"]["command"] == ["ip", "route", "replace", *route, "proto", "18"]
    assert imported["Command/route"]["standby"]["command"][4:] == ["ip", "route", "del", *route]
    assert imported["Command/route-2"]["run"]["command"][:4] == ["ip", "-6", "route", "replace"]
    assert imported["Command/rule"]["run"]["command"] == ["ip", "rule", "add", "to", "192.0.2.0/24", "table", "1"]
    assert len(result.skipped) == 1
    assert validation_errors(result) == []


# ---------------------------------------------------------------- Tracking.
def test_tracked_scripts_processes_and_interfaces_become_monitors() -> None:
    before = """
vrrp_script chk { script "killall -0 nginx"
 interval 2
 weight -20
 fall 3
 timeout 1
 user nobody }
vrrp_track_process proxy { process /usr/sbin/haproxy
 quorum 2 }
vrrp_script idle { script /bin/true }"""
    result = import_instance(
        "track_script { chk\n lost }\ntrack_process { proxy }\ntrack_interface { eth0\n eth2 }", before
    )
    imported = specs(result)
    action = {"on": "All", "action": "Prefer", "tracking": True}
    assert imported["Monitor/chk"] == {
        "script": {"command": ["killall", "-0", "nginx"], "user": "nobody"},
        "interval": "2s", "timeout": "1s", "failures": 3, **action,
    }  # fmt: skip
    assert imported["Monitor/proxy"]["processCount"] == {"name": "haproxy", "minimum": 2}
    assert imported["Monitor/eth2"]["network"] == {"interfaces": ["eth2"]}
    assert "Monitor/eth0" not in imported, "the interface of an address is watched anyway"
    assert [line.partition(": ")[2] for line in result.skipped] == [
        "vrrp_script idle: " + english("keepalived.not_tracked"),
        "script /bin/true: " + english("keepalived.not_tracked"),
        "track_script: lost: " + english("keepalived.tracked_not_defined"),
    ]
    line = next(note for note in result.notes if has_message(note, "keepalived.weights_not_summed")).partition(":")[0]
    assert line == "line 14"  # The line that tracks the script.
    assert validation_errors(result) == []


# ---------------------------------------------------------------- Virtual servers.
VIRTUAL_SERVER = """virtual_server 192.0.2.10 443 {
    delay_loop 6
    lb_algo rr
    lb_kind DR
    persistence_timeout 50
    protocol TCP
    sorry_server 127.0.0.1 443
    real_server 192.0.2.60 443 {
        weight 3
        SSL_GET {
            url { path /healthz
                  status_code 200 }
            connect_timeout 3
            nb_get_retry 2
            delay_before_retry 3
        }
    }
    real_server 192.0.2.61 443 {
        weight 0
        SSL_GET {
            url { path /healthz
                  status_code 200 }
            connect_timeout 3
            nb_get_retry 2
        }
    }
}"""


def test_virtual_server_becomes_load_balancer_that_starts_before_its_address() -> None:
    result = import_instance("}\nvrrp_instance other {", VIRTUAL_SERVER)
    imported = specs(result)
    assert imported["LoadBalancer/balancer-443"] == {
        "address": "192.0.2.10",
        "port": 443,
        "scheduler": "rr",
        "forwarding": "Direct",
        "persistence": "50s",
        "servers": [
            {"address": "192.0.2.60", "port": 443, "weight": 3},
            {"address": "192.0.2.61", "port": 443, "drain": True},
        ],
        "check": {
            "interval": "6s",
            "failures": 3,
            "timeout": "3s",
            "http": {"path": "/healthz", "statuses": [200], "tls": True},
        },
    }
    assert imported["VirtualIP/ip-192-0-2-10"]["after"] == ["balancer-443"]
    assert [line.partition(": ")[2] for line in result.skipped] == [
        "sorry_server 127.0.0.1 443: " + english("keepalived.sorry_server"),
        "SSL_GET: delay_before_retry 3: " + english("keepalived.check_schedule"),
    ]
    assert validation_errors(result) == []


@pytest.mark.parametrize(
    ("checker", "check"),
    [
        ("TCP_CHECK { connect_timeout 3\n connect_port 8080 }", {"timeout": "3s", "port": 8080, "tcp": {}}),
        ("SMTP_CHECK { }", {"tcp": {"expect": "220"}}),
        ("HTTP_GET { url { path / } }", {"http": {"path": "/", "statuses": [*range(200, 209), 226]}}),
        (
            'MISC_CHECK { misc_path "/opt/check.sh 10.0.0.1"\n misc_timeout 15\n user ops }',
            {"timeout": "15s", "script": {"command": ["/opt/check.sh", "10.0.0.1"], "user": "ops"}},
        ),
    ],
)
def test_each_keepalived_checker_becomes_a_check(checker: str, check: dict[str, object]) -> None:
    server = f"virtual_server 192.0.2.10 80 {{\n real_server 192.0.2.60 80 {{\n {checker}\n }}\n }}"
    result = import_instance("}\nvrrp_instance other {", server)
    assert specs(result)["LoadBalancer/balancer-80"]["check"] == check
    assert (result.skipped, validation_errors(result)) == ([], [])


def test_virtual_server_group_becomes_one_load_balancer_per_port() -> None:
    server_group = "virtual_server_group web { 192.0.2.10 80\n 192.0.2.10 443\n }"
    server = "virtual_server group web {\n real_server 192.0.2.60 0 {\n }\n }"
    result = import_instance("}\nvrrp_instance other {", f"{server_group}\n{server}")
    assert specs(result)["VirtualIP/ip-192-0-2-10"]["after"] == ["balancer-80", "balancer-443"]
    assert (result.skipped, validation_errors(result)) == ([], [])


@pytest.mark.parametrize(
    ("server", "reason"),
    [
        ("fwmark 3 {\n real_server 192.0.2.60 80 { }\n }", english("keepalived.frontend_not_in_instance")),
        (
            "192.0.2.10 80 {\n protocol SCTP\n real_server 192.0.2.60 80 { }\n }",
            english("keepalived.unsupported_protocol"),
        ),
        (
            "192.0.2.10 80 {\n lb_algo loadbalance\n real_server 192.0.2.60 80 { }\n }",
            english("keepalived.unknown_algorithm"),
        ),
        ("192.0.2.10 80 {\n lb_kind DR\n real_server 192.0.2.60 81 { }\n }", english("keepalived.port_needs_nat")),
        ("192.0.2.10 80 {\n }", english("keepalived.invalid_real_servers")),
    ],
)
def test_untranslatable_virtual_server_keeps_running_under_keepalived(server: str, reason: str) -> None:
    result = import_instance("", f"virtual_server {server}")
    (balancer,) = [obj for obj in result.objects if obj["kind"] == "Application"]
    assert balancer["metadata"]["group"] == "vi-1"
    assert balancer["spec"]["run"]["command"][0] == "keepalived"
    assert any(reason in note for note in result.notes)
    assert validation_errors(result) == []


def test_director_without_vrrp_gets_a_group_with_its_addresses() -> None:
    result = keepalived.translate(VIRTUAL_SERVER + "\n" + VIRTUAL_SERVER.replace(" 443", " 80"), NODES)
    imported = specs(result)
    assert imported["Group/load-balancer"] == {
        "nodes": [{"name": "n1", "priority": 100}, {"name": "n2", "priority": 50}]
    }
    assert imported["VirtualIP/ip-192-0-2-10"] == {
        "address": "192.0.2.10/32",
        "interface": "eth0",
        "after": ["balancer-443", "balancer-80"],
    }
    assert len([note for note in result.notes if has_message(note, "keepalived.address_without_instance")]) == 1
    assert validation_errors(result) == []


def test_static_address_moves_with_the_group() -> None:
    static = "static_ipaddress {\n 192.0.2.10/24 dev ens3 scope global\n }"
    server_group = "virtual_server_group web {\n 192.0.2.10 80\n }"
    server = "virtual_server group web {\n real_server 192.0.2.60 80 {\n }\n }"
    result = keepalived.translate("\n".join((static, server_group, server)), NODES)
    ip = specs(result)["VirtualIP/ip-192-0-2-10"]
    assert (ip["address"], ip["interface"]) == ("192.0.2.10/24", "ens3")
    assert (result.skipped, validation_errors(result)) == ([], [])


def test_virtual_server_without_address_is_reported_with_advice() -> None:
    result = keepalived.translate("virtual_server fwmark 3 {\n real_server 192.0.2.60 80 {\n weight 1 } }", NODES)
    (line,) = result.skipped
    assert ends_with_message(line, "keepalived.server_without_address")
    assert result.objects == []


# ---------------------------------------------------------------- Other settings.
@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ("advert_int 1", english("keepalived.advert_interval")),
        ("smtp_alert", english("keepalived.notifications")),
        ("garp_master_delay 5", english("keepalived.gratuitous_arp")),
        ("use_vmac vrrp.51", english("keepalived.virtual_mac")),
        ("unicast_src_ip 192.0.2.1", english("keepalived.unicast_peers")),
        ("unicast_peer { 192.0.2.2 }", "unicast_peer: 192.0.2.2: " + english("keepalived.unicast_peers")),
        ("track_file { f weight 1 }", "track_file: f weight 1: " + english("keepalived.track_file")),
        ("track_bfd { b }", "track_bfd: b: " + english("keepalived.no_bfd")),
        ("notify_stop /stop.sh", "notify_stop /stop.sh: " + english("keepalived.notify_stop")),
        ("prioritiy 100", english("keepalived.similar_setting", name="priority")),
        ("priority ${PRIORITY}", "priority ${PRIORITY}: " + english("keepalived.placeholder")),
        ("priority 300", english("keepalived.invalid_priority")),
        ("state MASTER priority 100", english("keepalived.one_setting_per_line", setting="'priority'")),
        (
            "track_interface { eth2 weight 5 reverse }",
            "eth2 weight 5 reverse: " + english("keepalived.reverse_interface"),
        ),
    ],
)
def test_unsupported_setting_is_reported_with_line_and_reason(body: str, reason: str) -> None:
    (line,) = import_instance(body).skipped
    assert line.startswith("line 5: ")
    assert reason in line


def test_interface_tracking_and_arp_refresh_are_translated() -> None:
    imported = specs(import_instance("dont_track_primary\ngarp_master_refresh 60"))
    assert imported["Group/vi-1"]["network"] == {"lost": "Never"}
    assert imported["VirtualIP/ip-192-0-2-10"]["announceInterval"] == "60s"


# ---------------------------------------------------------------- Arbitrary input.
names = st.sampled_from([
    "vrrp_instance A", "vrrp_instance B", "vrrp_sync_group G", "group", "virtual_ipaddress", "virtual_routes",
    "track_script", "track_process", "track_interface", "vrrp_script chk", "vrrp_track_process p", "global_defs",
    "virtual_server 192.0.2.1 80", "authentication", "other",
])  # fmt: skip
settings_ = st.sampled_from([
    "A", "B", "chk", "p", "priority 100", "state BACKUP", "interface eth0", "192.0.2.1/24 dev eth1", "::1/128", "@n2 x",
    "2001:db8::1/64 label x", "script '/x a'", "process x y", "notify_master \"/x && y\" ops", "notify /x", "nopreempt",
    "notify_backup", "preempt_delay 5", "weight 5 reverse", "quorum_max 0", "default via 192.0.2.1", "$V=7", "a $V",
    "interval 0.01", "script_user ops", "fall 0", "user a b", "timeout 99999", '"', "'", "#", "{", "}",
])  # fmt: skip


def render_block(name_and_lines: tuple[str, list[str]]) -> str:
    return "\n".join((f"{name_and_lines[0]} {{", *name_and_lines[1], "}"))


blocks = st.recursive(settings_, lambda inner: st.tuples(names, st.lists(inner, max_size=6)).map(render_block))


@settings(max_examples=60, deadline=None)
@given(st.one_of(st.text(max_size=200), st.lists(blocks, max_size=8).map("\n".join)))
@example("vrrp_instance web { track_interface { { } } }")
def test_any_input_becomes_a_loadable_manifest(text: str) -> None:
    result = keepalived.translate(text, NODES)
    if result.objects:
        assert len(load([("made", result.render_manifest(text))]).objects) == len(result.objects)


@settings(max_examples=50, deadline=None)
@given(st.lists(blocks, max_size=8))
@example(["A", "{", "{"])  # A block that contains only another block.
def test_no_line_is_silently_dropped(parts: list[str]) -> None:
    """An unknown setting is inserted after each line. It must be reported, whichever block it lands in."""
    text = "\n".join(parts).replace("virtual_server", "other")  # These blocks are copied verbatim.
    for char in "#\"'":  # These would swallow the rest of a line.
        text = text.replace(char, "")
    marked = "".join(f"{line}\nzz{number}.\n" for number, line in enumerate(text.split("\n")))
    manifest = keepalived.translate(marked, NODES).render_manifest("x")
    assert [number for number in range(text.count("\n") + 1) if f"zz{number}." not in manifest] == []


def test_command_prints_manifest_and_reports_skipped_lines_on_stderr(tmp_path: Path) -> None:
    file = tmp_path / "keepalived.conf"
    file.write_text(FULL_CONFIG, "utf-16")
    result = CliRunner().invoke(app, ["config", "import", "keepalived", str(file), "--node", "n1", "--node", "n2=30"])
    assert result.exit_code == 0
    assert has_message(
        result.stderr,
        "cli_import.skipped",
        message="line 3: global_defs: router_id LVS_1: " + english("keepalived.global_settings"),
    )
    assert "kind: VirtualIP" in result.stdout
    result = CliRunner().invoke(app, ["config", "import", "keepalived", str(file), "--node", "N_1"])
    assert result.exit_code == 2
    file.write_text("#" * (256 * 1024 + 1))
    result = CliRunner().invoke(app, ["config", "import", "keepalived", str(file), "--node", "n1"])
    assert result.exit_code == 1
    assert has_message(result.stderr, "cli_import.invalid_input", limit=256)


def instance_with(settings: str, before: str = "", address: str = "192.0.2.9/24") -> str:
    return f"{before}\nvrrp_instance web {{\n virtual_ipaddress {{\n {address}\n }}\n {settings}\n}}\n"


@pytest.mark.parametrize(
    ("setting", "code", "interval"),
    [
        ("garp_master_refresh 7200", "keepalived.duration_limited", "3600s"),
        ("garp_master_refresh often", "keepalived.invalid_duration", None),
        ("state PRIMARY", "keepalived.invalid_state", None),
    ],
)
def test_value_that_is_not_used_as_written_is_reported(setting: str, code: str, interval: str | None) -> None:
    result = keepalived.translate(instance_with(setting), NODES)
    assert [has_message(line, code) for line in result.skipped] == [True]
    assert specs(result)["VirtualIP/ip-192-0-2-9"].get("announceInterval") == interval


def test_refresh_interval_of_zero_does_not_announce_every_second() -> None:
    result = keepalived.translate(instance_with("garp_master_refresh 0"), NODES)
    assert "announceInterval" not in specs(result)["VirtualIP/ip-192-0-2-9"]


@pytest.mark.parametrize(
    ("settings", "timeout"), [("interval 30", "30s"), ("interval 30\ntimeout 4", "4s"), ("", None)]
)
def test_script_without_a_timeout_may_run_for_its_interval(settings: str, timeout: str | None) -> None:
    script = f"vrrp_script slow {{\n script /bin/check\n {settings}\n}}"
    result = keepalived.translate(instance_with("track_script { slow }", script), NODES)
    assert specs(result)["Monitor/slow"].get("timeout") == timeout
    assert validation_errors(result) == []


@pytest.mark.parametrize(
    ("settings", "is_noted"),
    [
        ("interface eth1", True),
        ("interface eth2", False),
        ("interface eth1\ndont_track_primary", False),
        ("interface eth1\ntrack_interface { eth1 }", False),
    ],
)
def test_interface_that_only_keepalived_tracks_is_noted(settings: str, is_noted: bool) -> None:
    result = keepalived.translate(instance_with(settings, address="192.0.2.9/24 dev eth2"), NODES)
    assert any(has_message(note, "keepalived.primary_not_tracked") for note in result.notes) == is_noted


@pytest.mark.parametrize(
    ("address", "settings", "status"),
    [("192.0.2.X", "notify_master /bin/up", 1), ("", "", 1), ("", "notify_master /bin/up", 0)],
)
def test_file_whose_groups_would_have_no_address_is_refused(address: str, settings: str, status: int) -> None:
    text = instance_with(settings, address=address)
    result = CliRunner().invoke(app, ["config", "import", "keepalived", "-", "--node", "n1"], input=text)
    assert result.exit_code == status
    assert has_message(result.stderr, "cli_import.no_keepalived_address") == bool(status)


@pytest.mark.parametrize(
    ("body", "code"),
    [
        ("track_file { flag }", "essential_line"),
        ("track_bfd { peer }", "essential_line"),
        ("track_interface { eth2 weight 5 reverse }", "essential_line"),
        ("virtual_routes { 10.0.0.0/8 via 192.0.2.1 or 192.0.2.2 }", "essential_line"),
        ('@n2 notify_backup "/follow n1"', "host_specific_script"),
        ('@n1 notify_backup "/follow n2"', "host_specific_script"),
        ('@n1 $PEER=n2\n@n2 $PEER=n1\nnotify_backup "/follow ${PEER}"', "host_specific_script"),
        ('notify_fault "systemctl stop keepalived"', "script_stops_keepalived"),
        ('notify_master "pidof keepalived && /start"', "script_needs_keepalived"),
    ],
)
def test_file_that_would_behave_differently_is_refused(body: str, code: str) -> None:
    arguments = ["config", "import", "keepalived", "-", "--node", "n1", "--node", "n2"]
    result = CliRunner().invoke(app, arguments, input=instance_with(body))
    assert (result.exit_code, result.stdout) == (1, "")
    assert has_message(result.stderr, f"keepalived.{code}")


@pytest.mark.parametrize(
    ("script", "is_replica"),
    [
        ("$CLI -a secret SLAVEOF 192.0.2.2 6379", True),
        ("case $3 in\nBACKUP) redis-cli replicaof $peer 6379;;\nesac", True),
        ("redis-cli slaveof no one", False),
        ("# redis-cli slaveof peer 6379\nsystemctl stop nginx", False),
    ],
)
def test_script_that_makes_redis_a_replica_is_noted(script: str, is_replica: bool) -> None:
    result = keepalived.translate(instance_with("notify /notify.sh"), NODES, lambda path: script)
    assert bool(result.replication_lines) is is_replica


def test_lines_that_keepalived_ignores_too_are_no_reason_for_a_refusal() -> None:
    assert import_instance("notify /a\nnotify /b\ntrack_script { undefined }\n@n2 priority 20").blockers == {}


@pytest.mark.parametrize(("setting", "action"), [("", "Alert"), ("sync_group_tracking_weight", "Prefer")])
def test_weighted_script_moves_a_sync_group_only_if_weights_are_enabled(setting: str, action: str) -> None:
    before = "vrrp_script up { script /up\nweight -60 }\nvrrp_instance other { virtual_ipaddress { 192.0.2.11 } }\n"
    result = import_instance(
        "track_script { up }", before + f"vrrp_sync_group G {{ group {{ VI_1\nother }}\n{setting} }}"
    )
    assert specs(result)["Monitor/up"]["action"] == action


@pytest.mark.parametrize(("body", "quiet"), [("advert_int 3", "9s"), ("advert_int 2\npreempt_delay 10", "14s")])
def test_slow_advertisements_delay_the_failback(body: str, quiet: str) -> None:
    assert specs(import_instance(body))["Group/vi-1"]["failover"] == {"failback": {"quiet": quiet}}
