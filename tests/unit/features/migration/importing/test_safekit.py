"""Tests for the import of SafeKit's modules."""

from typing import Any

import pytest

from hasys.features.migration.importing import safekit
from hasys.features.migration.importing.result import ImportResult
from hasys.model.errors import Refused
from tests.support.cli.import_results import specs, validation_errors
from tests.support.cli.import_samples import SAFEKIT_MODULE, USERCONFIG
from tests.support.messages import has_message, pattern

USER = '<user><var name="SERVICES" value="web"/></user>'
FARM_ADDRESS = """<interface_list><interface><virtual_interface type="vmac_directed">
<virtual_addr addr="192.0.2.9" where="alias"/></virtual_interface></interface></interface_list>"""


def module(body: str, attributes: str = 'mode="mirror"') -> str:
    return f"<safe><service {attributes}>{body}</service></safe>"


def translate(text: str, scripts: dict[str, str] | None = None, **options: Any) -> ImportResult:
    result = safekit.translate(text, safekit.ImportOptions(["n1", "n2"], "shop", **options), scripts)
    assert validation_errors(result) == []
    return result


def is_reported(result: ImportResult, code: str) -> bool:
    return has_message("\n".join([*result.skipped, *result.notes]), code)


def test_mirror_module_becomes_a_group_that_starts_in_the_same_order() -> None:
    result = translate(USERCONFIG, primary="n2")
    imported = specs(result)
    assert imported["Group/shop"]["failover"] == {"stopTimeout": "70s", "gates": ["ping-router"]}
    assert imported["ReplicatedDirectory/srv-shop-files"] == {
        "path": "/srv/shop/files", "exclude": ["cache", "*.tmp"], "firstCopy": "n2", "joinLimit": "20000kiB/s",
    }  # fmt: skip
    assert imported["VirtualIP/ip-192-0-2-107"] == {"address": "192.0.2.107/24", "interface": "eth0"}
    assert imported["SystemdUnit/shop-db"]["after"] == ["srv-shop-files", "ip-192-0-2-107"]
    assert imported["SystemdUnit/shop"]["after"] == ["shop-db"]
    assert imported["Monitor/process-shopd"]["restart"] == {"resource": "shop", "retries": 2}
    assert imported["Monitor/tcp-web"]["action"] == "Failover"
    assert imported["Monitor/tcp-web"]["atVirtualIP"]
    assert imported["Monitor/ping-router"]["on"] == "All"
    assert [line.split(": ")[1] for line in result.skipped] == ["<heart>"]


def test_own_scripts_run_as_an_application_that_a_fence_can_reach() -> None:
    result = safekit.translate_module(SAFEKIT_MODULE, safekit.ImportOptions(["n1", "n2"], "shop"))
    spec = specs(result)["Application/application"]
    assert spec["start"]["command"] == ["/opt/safekit/modules/shop/bin/start_prim", "WAIT", "ALONE", "start"]
    assert spec["stop"]["timeout"] == "40s"
    assert spec["runsIn"] == ["system.slice/cache.service"]
    assert {"bin/start_prim:2", "bin/prestart"} <= {line.partition(": ")[0] for line in result.skipped}
    assert validation_errors(result) == []


@pytest.mark.parametrize(
    ("start", "kind"),
    [
        ('echo "$*"\nif ! systemctl start $UNIT; then $SAFE/safekit printe no; exit 1; fi', "SystemdUnit"),
        ("service web start >>/var/log/web.log 2>&1  # $(reboot)", "SystemdUnit"),
        ("[ -e /x ] && systemctl start web", "Application"),
        ("if [ -e /x ]; then\n  systemctl start web\nfi", "Application"),
        ("echo primary >/etc/role\nsystemctl start web", "Application"),
        ("x=$(mount /data)\nsystemctl start web", "Application"),
        ("systemctl start web; sleep 5", "Application"),
        ("systemctl --user start web", "Application"),
        ("systemctl start $UNKNOWN", "Application"),
    ],
)
def test_script_is_replaced_only_if_it_does_nothing_but_start_services(start: str, kind: str) -> None:
    scripts = {"start_prim": start, "stop_prim": "systemctl stop web"}
    result = translate(module('<user><var name="UNIT" value="web"/></user>'), scripts)
    assert [obj["kind"] for obj in result.objects] == ["Group", kind]


def test_guest_that_a_script_starts_is_within_reach_of_a_fence() -> None:
    result = translate(module('<user><var name="VM" value="vm-1"/></user>'), {"start_prim": "virsh start $VM"})
    assert specs(result)["Application/application"]["runsIn"][1] == r"machine.slice/machine-qemu\x2d??\x2dvm\x2d1.scope"


def test_additions_to_the_scripts_for_services_are_reported() -> None:
    start = 'list=$(Get_ServicesArray)\nif [[ $a != b && $a != c ]]; then\n Manage_Service "$a"\nfi\n/opt/extra\n'
    result = translate(module(USER), {"start_prim": start})
    assert "SystemdUnit/web" in specs(result)
    assert [line.partition(": ")[0] for line in result.skipped] == ["bin/start_prim:5"]


def test_secret_variables_stay_out_of_the_manifest() -> None:
    user = '<user><var name="DB_PASSWORD" value="s3cr3t"/><var name="URL" value="db://u:s3cr3t@h"/></user>'
    result = translate(module(user))
    assert "s3cr3t" not in result.render_manifest("x")
    assert is_reported(result, "import_safekit.secret")


def test_farm_keeps_its_affinity_and_weights() -> None:
    rules = '<group name="a"><cluster><host name="N1" power="3"/></cluster><rule proto="tcp" filter="on_addr"/></group>'
    text = module(f"<vip>{FARM_ADDRESS}<loadbalancing_list>{rules}</loadbalancing_list></vip>{USER}", 'mode="farm"')
    result = translate(text)
    spec = specs(result)["Group/shop"]
    assert (spec["mode"], spec["farm"]) == ("Farm", {"sticky": True})
    assert [node["weight"] for node in spec["nodes"]] == [3, 0]
    assert is_reported(result, "import_safekit.all_ports")
    assert is_reported(result, "import_safekit.prefix_assumed")


@pytest.mark.parametrize(("port", "expected"), [("443", {"stickyPorts": [443]}), ("*", {"sticky": True})])
def test_farm_keeps_the_affinity_of_each_port(port: str, expected: dict) -> None:
    rules = f'<group><rule port="{port}" filter="on_addr"/><rule port="80" filter="on_port"/></group>'
    text = module(f"<vip>{FARM_ADDRESS}<loadbalancing_list>{rules}</loadbalancing_list></vip>{USER}", 'mode="farm"')
    assert specs(translate(text))["Group/shop"]["farm"] == expected


def test_options_supply_prefix_lengths_names_and_macros() -> None:
    addresses = '<virtual_addr addr="shop.example.com"/><virtual_addr addr="%IP%"/>'
    parent = f'<virtual_interface type="vmac_invisible">{addresses}</virtual_interface>'
    text = module(f"<vip><interface_list><interface>{parent}</interface></interface_list></vip>")
    result = translate(text, addresses=["10.0.0.2/8", "10.0.0.1/8"], macros={"IP": "10.0.0.2"})
    assert [obj["spec"] for obj in result.objects[1:]] == [
        {"address": f"10.0.0.{host}/8", "virtualMAC": "5a:fe:0a:00:00:01"} for host in (1, 2)
    ]


def test_failover_policy_is_kept() -> None:
    spec = specs(translate(module(USER, 'mode="mirror" failover="off" defaultprim="n2"')))["Group/shop"]
    assert spec["nodes"][0] == {"name": "n2", "priority": 100}
    assert (spec["failover"]["mode"], "failback" in spec["failover"]) == ("Manual", True)


@pytest.mark.parametrize(
    ("attributes", "expected"),
    [
        ('name="a"', {"process": {"names": ["a"]}, "action": "Failover", "interval": "30s"}),
        ('name="a" nameregex="^ora_.*" start_after="3"', {"process": {"patterns": ["*ora_*"]}, "startDelay": "60s"}),
        ('name="a" atleast="2" atmax="4"', {"processCount": {"name": "a", "minimum": 2, "maximum": 4}}),
        ('name="ntp" service="yes" action="noaction"', {"service": {"unit": "ntp.service"}, "action": "Alert"}),
        ('name="a" class="second" action="stop"', {"on": "Standby", "action": "Alert"}),
    ],
)
def test_process_monitors(attributes: str, expected: dict[str, object]) -> None:
    spec = translate(module(f"{USER}<errd><proc {attributes}/></errd>")).objects[-1]["spec"]
    assert expected.items() <= spec.items()


@pytest.mark.parametrize(
    ("body", "code"),
    [
        ('<errd><proc name="a" argregex="(a|b)+"/></errd>', "import_safekit.process"),
        ('<errd><proc name="a" action="my_handler" class="mine"/></errd>', "import_safekit.handler"),
        ('<check><custom ident="a" exec="loop"/></check>', "import_safekit.custom"),
        ('<check><splitbrain ident="a"/></check>', "import_safekit.splitbrain"),
        ('<check><ping ident="a"><to addr="router"/></ping></check>', "import_safekit.checker_target"),
        ("<failover>a: if (tcp.a == down &amp;&amp; ping.b == up) then stop();</failover>", "import_safekit.rule"),
        ('<failover>{a=if_then("custom.a","down",Action.stop)}</failover>', "import_safekit.rule_unused"),
        ('<rfs syncdelta="5"/>', "import_safekit.lagging"),
        ("<future/>", "import_safekit.no_equivalent"),
    ],
)
def test_settings_without_an_equivalent_are_reported(body: str, code: str) -> None:
    result = translate(module(USER + body))
    assert [obj["kind"] for obj in result.objects] == ["Group", "SystemdUnit"]
    assert is_reported(result, code)


@pytest.mark.parametrize("attribute", ['regexpath="!.*\\.mdf$"', 'regexpath=".*\\.tmp"', 'path="a*"', 'path="../a"'])
def test_exclusion_without_an_exact_equivalent_is_replicated(attribute: str) -> None:
    result = translate(module(f'<rfs><replicated dir="/srv/a"><notreplicated {attribute}/></replicated></rfs>'))
    assert "exclude" not in specs(result)["ReplicatedDirectory/srv-a"]
    assert is_reported(result, "import_safekit.exclusion")


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (module('<rfs><replicated dir="c:\\data"/></rfs>'), "import_safekit.windows"),
        (module('<rfs><replicated dir="%HOME%/a"/></rfs>'), "import_safekit.directory_unknown"),
        (module('<rfs><replicated dir="/etc"/></rfs>'), "import_safekit.directory_refused"),
        (
            module('<rfs><replicated dir="/srv/a"/><replicated dir="/srv/a/b"/></rfs>'),
            "import_safekit.directory_overlaps",
        ),
        (module(""), "import_safekit.empty"),
        (module(USER, 'mode="other"'), "import_safekit.no_service"),
        ("<cib/>", "import_safekit.not_userconfig"),
        ('<!DOCTYPE safe [<!ENTITY a "b">]><safe/>', "import_safekit.invalid_xml"),
        ("<safe>" + "<a>" * 5000, "import_safekit.invalid_xml"),
        (
            '<safe><macro name="A" value="xx"/>' + '<macro name="A" value="%A%%A%"/>' * 40 + "</safe>",
            "import_safekit.too_long",
        ),
    ],
    ids=lambda value: value[-24:],
)
def test_modules_that_cannot_work_are_refused_with_the_reason(text: str, code: str) -> None:
    with pytest.raises(Refused, match=pattern(code)):
        translate(text)


def template(macros: str, *addresses: str) -> str:
    elements = "".join(f'<virtual_addr addr="{address}"/>' for address in addresses)
    vip = f"<interface_list><interface><real_interface>{elements}</real_interface></interface></interface_list>"
    return module(f'{macros}<vip>{vip}</vip><user><var name="URL" value="http://%IP%/"/></user>')


@pytest.mark.parametrize(
    "macros", ['<macro name="IP" value=""/>', "", '<macro name="BASE" value=" "/><macro name="IP" value="%BASE%"/>']
)
def test_given_address_reaches_every_use_of_its_macro(macros: str) -> None:
    result = translate(template(macros, "shop.example", "%IP%"), addresses=["192.0.2.8/24", "192.0.2.9/25"])
    imported = specs(result)
    assert imported["Application/application"]["start"]["env"]["URL"] == "http://192.0.2.9/"
    assert [spec["address"] for spec in imported.values() if "address" in spec] == ["192.0.2.8/24", "192.0.2.9/25"]
    assert not is_reported(result, "import_safekit.unset_macro")


def test_empty_macro_that_a_script_receives_is_reported_unless_the_user_chose_that() -> None:
    text = template('<macro name="IP" value=""/>', "192.0.2.8")
    assert is_reported(translate(text), "import_safekit.unset_macro")
    assert not is_reported(translate(text, macros={"IP": ""}), "import_safekit.unset_macro")
