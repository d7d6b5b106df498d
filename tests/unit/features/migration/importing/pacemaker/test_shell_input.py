"""Test configurations that are part of a shell script or of a copied terminal session."""

import pytest

from hasys.features.migration.importing import pacemaker
from hasys.model.errors import Refused
from tests.support.cli.fixtures import Run
from tests.support.cli.pacemaker_samples import SHOP_CRM, SHOP_XML
from tests.unit.features.migration.importing.pacemaker.helpers import codes, crm, omitted

NODES = ["n1", "n2"]
STATEMENTS = "primitive mysql systemd:mysql\nprimitive a Dummy \\\n params fake='x;y'\ngroup g a mysql\n"
COMMANDS = STATEMENTS.replace("primitive", "crm configure primitive").replace("group", "sudo crm -F configure group")
UNRELATED = """\
apt install pcs crmsh
NAME=mysql
if [ -d /srv ]; then
  systemctl disable mysql  # It's started by crm.
fi
for x in a g; do echo "if $x"; done
cat >/etc/corosync/corosync.conf <<END
node {
END
crm status; crm_mon -1
crm configure show | grep mysql
crm resource cleanup mysql
"""


@pytest.mark.parametrize(
    "text",
    [
        f"#!/bin/sh\n{UNRELATED}crm configure erase\n{COMMANDS}mysql -e 'select 1'\n{UNRELATED}",
        f"{COMMANDS.rstrip()} >/dev/null 2>&1 || exit 1 # The group\n{UNRELATED}".replace("\n", "\r\n"),
        f"{UNRELATED}crm configure <<-EOF\n{STATEMENTS}commit\n\tEOF\n{UNRELATED}",
        f"cat >x.crm <<'EOF'\n{STATEMENTS}EOF\ncrm configure load update x.crm\n",
        f"root@mysql:~# crm configure show\n{STATEMENTS}root@mysql:~# systemctl status mysql\n",
        COMMANDS.replace("crm configure", "[root@n1 ~]# crm configure"),
    ],
    ids=["script", "no-shebang", "here-document", "loaded-file", "pasted-output", "pasted-commands"],
)
def test_other_commands_do_not_affect_the_result(text: str) -> None:
    result = pacemaker.translate(text, NODES)
    assert (result.objects, result.omissions) == (pacemaker.translate(STATEMENTS, NODES).objects, [])


@pytest.mark.parametrize(
    ("lines", "number"),
    [
        ("crm configure primitive b Dummy params fake=$VALUE", 5),
        ("crm configure primitive b Dummy params fake=\"it's `hostname`'s\"", 5),
        ("crm configure <<EOF\nprimitive b Dummy params fake='${VALUE}'\nEOF", 6),
        ("if test -f x; then\n  crm configure location l g -inf: n1\nfi", 6),
        ("ban() {\n  crm configure location l g -inf: n1\n}", 6),
        ("test -f x && crm configure location l g -inf: n1", 5),
        ("test -f x &&\n  crm configure location l g -inf: n1", 6),
        ("$CRM location l g -inf: n1", 5),
        ("ssh n2 'crm resource ban g n1'", 5),
        ("crm status; crm resource stop mysql", 5),
        ("crm configure delete a", 5),
        ("crm configure erase", 5),
        ("crm configure load update other.crm", 5),
        ("pcs constraint location g avoids n1", 5),
        ("/usr/sbin/crm_attribute -n symmetric-cluster -v false", 5),
    ],
)
def test_script_whose_result_is_unknown_is_refused(lines: str, number: int) -> None:
    with pytest.raises(Refused, match=f"line {number}:") as raised:
        pacemaker.translate(COMMANDS + lines, NODES)
    assert codes([raised.value.args[0]]) == {"dynamic_script"}


def test_dollar_sign_that_the_shell_does_not_expand_is_kept() -> None:
    result = pacemaker.translate("crm configure primitive a Dummy params fake='$x' state=\\$y", NODES)
    assert result.objects[1]["spec"]["parameters"] == {"fake": "$x", "state": "$y"}


def test_later_property_replaces_the_earlier_one() -> None:
    text = "property stonith-enabled=false\nprimitive f stonith:fence_apc\nproperty stonith-enabled=true"
    assert "f" in crm(text).resources


def test_erase_after_a_definition_is_not_ignored() -> None:
    assert omitted(crm("primitive a Dummy\nerase")) == {"?": "unreadable"}


@pytest.mark.parametrize("text", [SHOP_XML, SHOP_CRM], ids=["xml", "crm"])
def test_output_between_prompts_is_imported(hasys: Run, text: str) -> None:
    pasted = f"[root@db ~]# cat saved\n{text}[root@db ~]# \n"
    found, expected = (hasys("config", "import", "-", "--force", text=each).stdout for each in (pasted, f"\n{text}"))
    assert found == expected != ""


def test_session_with_two_cibs_is_refused() -> None:
    with pytest.raises(Refused, match="invalid XML"):
        pacemaker.translate(f"# pcs cluster cib\n{SHOP_XML}" * 2)
