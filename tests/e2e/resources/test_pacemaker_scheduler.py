"""Compare the nodes of imported groups with the choice of Pacemaker's scheduler, which here works on a file."""

import os
import random
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.features.migration.importing import pacemaker
from tests.support.cli.import_results import specs

SIMULATOR = shutil.which("crm_simulate", path=f"/usr/sbin:{os.defpath}") or ""
NODES = ("n1", "n2", "n3")
SERVICES = range(40)


def locations(service: int, rng: random.Random) -> Iterator[str]:
    for number in range(rng.randint(1, 4)):
        name, score = f"l{service}-{number}", rng.choice(["-INFINITY", "-20", "0", "10", "35", "100", "INFINITY"])
        start = f'<rsc_location id="{name}" rsc="{rng.choice("ggabc")}{service}"'
        test = f'attribute="rack" operation="{rng.choice(["eq", "ne", "gt", "lte"])}" value="{rng.randint(1, 3)}"'
        rule = f'<rule id="{name}-r" score="{score}"><expression id="{name}-e" {test}/></rule>'
        yield rng.choice([f'{start} node="{rng.choice(NODES)}" score="{score}"/>', f"{start}>{rule}</rsc_location>"])


def build_cib(seed: int, standby: str, is_symmetric: bool) -> str:
    """Return independent services. Each is a group g of a and b, and a resource c that must run with the group."""
    rng = random.Random(seed)
    nodes = "".join(
        f'<node id="{rack}" uname="{node}"><instance_attributes id="{node}">'
        f'<nvpair id="{node}-r" name="rack" value="{rack}"/>'
        f'<nvpair id="{node}-s" name="standby" value="{node == standby}"/></instance_attributes></node>'
        for rack, node in enumerate(NODES, 1)
    )
    resources = constraints = ""
    for n in SERVICES:
        a, b, c = (f'<primitive id="{name}{n}" class="ocf" provider="heartbeat" type="Dummy"/>' for name in "abc")
        resources += f'<group id="g{n}">{a}{b}</group>{c}'
        constraints += f'<rsc_colocation id="with{n}" rsc="c{n}" with-rsc="g{n}" score="INFINITY"/>'
        constraints += "".join(locations(n, rng))
    return (
        '<cib validate-with="pacemaker-3.0" epoch="1" num_updates="0" admin_epoch="0" have-quorum="1"><configuration>'
        '<crm_config><cluster_property_set id="p"><nvpair id="p1" name="stonith-enabled" value="false"/>'
        f'<nvpair id="p2" name="symmetric-cluster" value="{is_symmetric}"/></cluster_property_set></crm_config>'
        f"<nodes>{nodes}</nodes><resources>{resources}</resources><constraints>{constraints}</constraints>"
        "</configuration><status/></cib>"
    )


@pytest.mark.deep
@pytest.mark.skipif(not SIMULATOR, reason="needs pacemaker-cli-utils")
@pytest.mark.parametrize(
    ("seed", "standby", "is_symmetric"), [(1, "", True), (2, "", True), (3, "n1", True), (4, "", False)]
)
def test_group_starts_on_the_node_that_pacemaker_chooses(
    tmp_path: Path, seed: int, standby: str, is_symmetric: bool
) -> None:
    file, text = tmp_path / "cib.xml", build_cib(seed, standby, is_symmetric)
    file.write_text(text)
    result = pacemaker.translate(text)
    lost = {int(re.findall(r"\d+", loss.subject)[0]) for loss in result.losses}
    assert len(lost) < len(SERVICES)
    groups, differences = specs(result), []
    for online in (NODES, NODES[1:], NODES[:2], *((node,) for node in NODES)):
        command = [SIMULATOR, "--xml-file", str(file), "--run", *(f"--node-up={node}" for node in online)]
        environment = {"CIB_shadow_dir": str(tmp_path), "TMPDIR": str(tmp_path)}
        output = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=True).stdout
        started = dict(re.findall(r"\* Start +(\w+) +\( *(\w+) *\) *$", output, re.MULTILINE))
        for n in set(SERVICES) - lost:
            nodes = [node for node in groups[f"Group/g{n}"]["nodes"] if "takeover" not in node]
            priorities = {node["name"]: node["priority"] for node in nodes if node["name"] in online}
            best = [name for name, priority in priorities.items() if priority == max(priorities.values())]
            # Pacemaker may run a part of a service where hasys runs none of it, as the import says.
            chosen = {started.get(f"{name}{n}") for name in "abc"}
            if not (chosen <= {*best} if best else None in chosen):
                constraints = re.findall(rf'<rsc_location id="l{n}-.*?/>', text)
                differences.append(f"of {online}, Pacemaker chooses {chosen} and hasys {best}: {constraints}")
    assert not differences, "\n".join(differences)
