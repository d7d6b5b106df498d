"""Tests for the two syntaxes, the status section, the names of nodes, and ``hasys config import pacemaker``."""

from pathlib import Path

import pytest

from hasys.cli import exit_codes
from hasys.features.migration.importing import pacemaker
from hasys.features.migration.importing.pacemaker.elements import parse_xml
from hasys.features.migration.importing.pacemaker.status import read_status
from hasys.model.errors import Refused
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.import_results import specs
from tests.support.cli.pacemaker_samples import SECRET, SHOP_CRM, SHOP_XML, SYNTAX_CRM
from tests.unit.features.migration.importing.pacemaker.helpers import cib, codes, crm, faults, groups, omitted
from tools.import_rate import measure

PROMOTABLE = '<master id="m"><primitive id="db" class="ocf" provider="acme" type="db"/></master>'


def history(node: str, *operations: str, membership: str = 'in_ccm="true" crmd="online"') -> str:
    """Return the state of a node. Each operation is "NAME CALL-ID EXIT-STATUS [INTERVAL [TIME [STATUS]]]"."""
    names = ("operation", "call-id", "rc-code", "interval", "last-rc-change", "op-status")
    attributes = (zip(names, operation.split(), strict=False) for operation in operations)
    entries = "".join("<lrm_rsc_op " + " ".join(f'{k}="{v}"' for k, v in pairs) + "/>" for pairs in attributes)
    return (
        f'<node_state uname="{node}" {membership}><lrm><lrm_resources><lrm_resource id="db:0">{entries}'
        "</lrm_resource></lrm_resources></lrm></node_state>"
    )


def refusal(text: str, *nodes: str, **renamed: str) -> Refused:
    with pytest.raises(Refused) as raised:
        pacemaker.translate(text, nodes, renamed=renamed)
    return raised.value


def test_every_form_of_the_crm_syntax_is_read() -> None:
    result = pacemaker.translate(SYNTAX_CRM)
    assert (faults(result), result.losses) == ([], [])
    assert specs(result)["OcfResource/b"]["parameters"] == {"fake": 'say "hi"', "op_sleep": "1"}
    assert specs(result)["OcfResource/d"]["parameters"] == {"fake": "high"}
    assert specs(result)["OcfResource/h"]["checkInterval"] == "15s"
    assert groups(result)["state-clone"] == {"state", "d", "e", "f"}


@pytest.mark.parametrize(
    "text",
    [
        "\ufeff" + SHOP_CRM.replace("\n", "\r\n"),
        SHOP_CRM.replace("\\\n", "\\ \n"),
        SHOP_CRM.replace(" \\\n", "\n"),
        SHOP_CRM.replace("\nprimitive", "\nsudo crm configure primitive"),
        SHOP_CRM.replace("\ngroup", "\ncrm(live/n1)configure# group") + "commit\n",
        SHOP_CRM.replace("primitive", "\x1b[33mprimitive\x1b(B\x1b[m"),
        SHOP_CRM.replace("location home front 50: n2", 'xml <rsc_location id="h" rsc="front" node="n2" score="50"/>'),
    ],
    ids=["windows", "space-after-backslash", "no-backslash", "script", "transcript", "colors", "xml"],
)
def test_copied_crm_text_gives_the_same_objects(text: str) -> None:
    result = pacemaker.translate(text)
    assert (result.objects, result.losses) == (pacemaker.translate(SHOP_CRM).objects, [])


def test_wrapped_statement_refuses_the_resources_that_it_names() -> None:
    result = crm("group g a\nb c", "a b c")
    assert omitted(result) == {"?": "unreadable", "b": "in_unreadable", "c": "in_unreadable"}
    assert (result.losses[-1].line, groups(result)) == (2, {"g": {"a"}})


@pytest.mark.parametrize(
    ("text", "code", "line"),
    [
        ('\n<!DOCTYPE cib [<!ENTITY x SYSTEM "absent">]><cib>&x;</cib>', "xml_doctype", "line 2"),
        ("<cib>\n<configuration>\n</cib>", "invalid_xml", "line 3"),
        ("<cib>" * 100, "xml_too_deep", "line 1"),
        ("<resources/>", "not_a_cib", ""),
        ("pcs resource create ip IPaddr2", "unknown_format", "pcs cluster cib"),
        ("primitive a Dummy\n\nprimitive a Dummy", "duplicate_id", "line 3"),
        ("primitive a Dummy\nlocation l a 1: n1", "nodes_needed", "n1"),
    ],
)
def test_unusable_input_is_refused_with_its_line(text: str, code: str, line: str) -> None:
    error = refusal(text)
    assert code in codes([error.args[0]])
    assert line in str(error)


def test_node_names_are_mapped() -> None:
    text = "node DB_1.example.com\nnode db2\nprimitive a Dummy\nlocation l a -inf: db2"
    assert pacemaker.translate(text).nodes == {"DB_1.example.com": "db-1", "db2": "db2"}
    renamed = pacemaker.translate(text, ["n1", "n2"], renamed={"DB_1.example.com": "n1", "db2": "n2"})
    assert specs(renamed)["Group/a"]["nodes"] == [{"name": "n1", "priority": 50}]
    # Without the mapping, the ban would be lost.
    assert codes([refusal(text, "n1", "n2").args[0]]) == {"node_mapping_needed"}
    assert codes([refusal(text, db3="n1").args[0]]) == {"unknown_renamed_node"}
    assert codes([refusal("node a.x\nnode a.y\nprimitive a Dummy").args[0]]) == {"node_mapping_needed"}


@pytest.mark.parametrize(
    ("operations", "state"),
    [
        (["start 3 0", "monitor 4 0 5000"], "Started"),
        (["promote 9 0", "monitor 4 0 5000", "notify 10 0"], "Promoted"),
        (["monitor 2 8 0"], "Promoted"),
        (["demote 12 0", "monitor 10 8 5000"], "Started"),
        (["stop 14 0", "monitor 10 8 5000"], None),
        (["monitor 2 7 0"], None),
        (["start 3 0", "monitor 4 0 5000 100", "monitor 4 7 5000 200"], "Failed"),
        (["start 3 0", "monitor 4 0 5000 300", "monitor 4 7 5000 200"], "Started"),
        (["stop 5 1"], "Failed"),
        (["start 3 0", "migrate_to 6 0"], "Pending"),
        (["start -1 193 0 0 -1"], "Pending"),
    ],
)
def test_state_follows_from_the_latest_operation(operations: list[str], state: str | None) -> None:
    status = read_status(parse_xml(cib(PROMOTABLE, status=history("n1", *operations))))
    assert status is not None
    assert status.resources.get("db", {}).get("n1") == state


def test_current_primary_is_first_because_the_first_start_keeps_its_data() -> None:
    states = history("n1", "promote 5 0", membership='in_ccm="0" crmd="0"')
    states += history("n2", "promote 5 0", membership='in_ccm="1700000000" crmd="1700000001"')
    result = pacemaker.translate(cib(PROMOTABLE, '<rsc_location id="l" rsc="m" node="n1" score="INFINITY"/>', states))
    assert result.status is not None
    assert result.status.online == {"n1": False, "n2": True}
    assert specs(result)["Group/m"]["nodes"][0] == {"name": "n2", "priority": 150}
    assert result.hazards == []
    assert read_status(parse_xml(SHOP_XML)) is None


@proves("K5")
@pytest.mark.parametrize("text", [SHOP_CRM, SHOP_XML], ids=["crm", "xml"])
def test_command_detects_the_format_and_prints_a_manifest_that_applies(hasys: Run, text: str) -> None:
    result = hasys("config", "import", "-", "--force", text=text)  # The samples do not show which node is promoted.
    assert result.exit_code == 0, result.output
    assert pacemaker.translate(text).losses == []
    assert SECRET not in result.output
    assert "/etc/hasys/fence-n1.secret" in result.stderr
    assert hasys("apply", "-", "--dry-run", text=result.stdout).exit_code == 0


def test_command_reads_a_cib_that_is_larger_than_any_manifest(hasys: Run, tmp_path: Path) -> None:
    (tmp_path / "cib.xml").write_text(SHOP_XML.replace("<status/>", f"<status><!--{'x' * (5 << 20)}--></status>"))
    assert "kind: Group" in hasys("config", "import", "pacemaker", tmp_path, "--force").stdout


def test_command_reports_an_incomplete_import(hasys: Run) -> None:
    text = SHOP_CRM + "primitive old upstart:x\n"
    lenient, strict = (
        hasys("config", "import", "pacemaker", "-", *flags, text=text) for flags in (["--force"], ["--strict"])
    )
    assert (lenient.exit_code, strict.exit_code, strict.stdout) == (0, exit_codes.REFUSED, "")
    assert all(
        "upstart:x" in result.stderr and "not imported completely" in result.stderr for result in (lenient, strict)
    )
    nothing = hasys("config", "import", "pacemaker", "-", "--node", "n1", text="primitive old upstart:x")
    assert (nothing.exit_code, nothing.stdout) == (exit_codes.REFUSED, "")
    assert "upstart:x" in nothing.stderr


@pytest.mark.parametrize(
    "statement",
    [
        "primitive old upstart:x",
        "primitive old systemd:old meta is-managed=false",
        "primitive old systemd:old op monitor interval=5 on-fail=block",
        "primitive old stonith:fence_sbd",
        "primitive old ocf:heartbeat:redis\nms replicated old",
    ],
)
def test_manifest_that_would_behave_differently_needs_force(hasys: Run, statement: str) -> None:
    text = f"node n1\nnode n2\nprimitive web systemd:nginx\n{statement}\n"
    plain, strict, forced = (
        hasys("config", "import", "-", *flags, text=text) for flags in ([], ["--strict"], ["--force"])
    )
    assert {(result.exit_code, result.stdout) for result in (plain, strict)} == {(exit_codes.REFUSED, "")}
    assert "line 4: old" in plain.stderr
    assert (forced.exit_code, "kind: Group" in forced.stdout) == (0, True)


def test_stopped_resource_fails_only_a_strict_import(hasys: Run) -> None:
    text = "node n1\nprimitive web systemd:nginx\nprimitive old systemd:old meta target-role=Stopped\n"
    options = [], ["--strict"], ["--strict", "--force"]
    assert [hasys("config", "import", "-", *flags, text=text).exit_code for flags in options] == [
        0,
        exit_codes.REFUSED,
        2,
    ]


@pytest.mark.parametrize(
    ("text", "outcome"),
    [
        ("primitive a systemd:x", "complete"),
        ("primitive a systemd:x\nprimitive b systemd:y meta target-role=Stopped", "partial"),
        ("primitive a systemd:x\ngroup g a b", "refused"),
        ("<x/>", "refused"),
    ],
)
def test_rate_tool_classifies_a_file(tmp_path: Path, text: str, outcome: str) -> None:
    (tmp_path / "input").write_text(text)
    assert measure("pacemaker", tmp_path / "input").outcome == outcome
