"""Compare the parser of the crm syntax with crmsh, which here works on a file and contacts no cluster."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from hasys.features.migration.importing import pacemaker
from tests.support.cli.import_results import specs
from tests.support.cli.pacemaker_samples import SHOP_CRM, SYNTAX_CRM

SEARCH_PATH = f"/usr/sbin:{os.defpath}"
EMPTY_CIB = (
    '<cib validate-with="pacemaker-2.10" epoch="1" num_updates="0" admin_epoch="0">'
    "<configuration><crm_config/><nodes/><resources/><constraints/></configuration><status/></cib>"
)
SETTINGS = "[core]\ncheck_frequency = never\ncheck_mode = relaxed\nignore_missing_metadata = yes\n"


@pytest.mark.deep
@pytest.mark.skipif(not shutil.which("crm", path=SEARCH_PATH), reason="needs crmsh")
@pytest.mark.parametrize("text", [SHOP_CRM, SYNTAX_CRM], ids=["shop", "syntax"])
def test_text_and_the_xml_of_crmsh_give_the_same_objects(tmp_path: Path, text: str) -> None:
    (tmp_path / ".config/crm").mkdir(parents=True)
    (tmp_path / ".config/crm/crm.conf").write_text(SETTINGS)
    (tmp_path / "cib.xml").write_text(EMPTY_CIB)
    (tmp_path / "script").write_text(f"configure\n{text}\nsave xml {tmp_path}/saved.xml\nrefresh\nquit\n")
    environment = {"CIB_file": str(tmp_path / "cib.xml"), "HOME": str(tmp_path), "PATH": SEARCH_PATH}
    subprocess.run(["crm", "-f", "script"], cwd=tmp_path, env=environment, stdin=subprocess.DEVNULL, timeout=120)
    ours, theirs = pacemaker.translate(text), pacemaker.translate((tmp_path / "saved.xml").read_text())
    assert theirs.resources == ours.resources
    assert specs(theirs) == specs(ours)
