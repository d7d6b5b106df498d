"""Test which changes of an unpackaged program count as another release of it."""

import shutil
import tracemalloc
from collections.abc import Mapping
from pathlib import Path

import pytest

from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Invocation
from hasys.comparison.software.wrappers import list_started
from hasys.model.difference_rules import NodeFact, assess
from hasys.model.package_versions import is_older_release
from tests.integration.comparison.machines import Node
from tests.integration.comparison.software import NPM, SITE, VENV, create_pair, install, read_releases

ELF = "\x7fELF"
MORE = {
    "/usr/local/bin/forge": f"{ELF}1",
    "/opt/node/bin/node": f"{ELF}1",
    "/opt/gw/venv/bin/gunicorn": "#!/opt/gw/venv/bin/python\n",
    "/opt/gw/venv/bin/gwd": "#!/opt/gw/venv/bin/python\n",
    f"{VENV}/Gateway-1.dist-info/RECORD": "gw.py,,\n../../../bin/gwd,,\n",
    f"{VENV}/gunicorn-20.dist-info/RECORD": "../../../bin/gunicorn,,\n",
    "/opt/crm": "-> crm-1.2",
    **{f"/opt/crm-{version}/run.sh": "#!/bin/sh\n" for version in ("1.2", "1.3")},
}
UNIT = "/lib/systemd/system/app.service"
_GATEWAY = {f"{VENV}/Gateway-2.dist-info/RECORD": "gw.py,,\n../../../bin/gwd,,\n"}
_BOARD = {f"{NPM}/board/package.json": '{"version": "1.0.1"}'}


def create_node(root: Path, unit: str) -> Node:
    install(node := create_pair(root, unit)[0], MORE)
    return node


@pytest.mark.parametrize(
    ("unit", "change"),
    [
        ("ExecStart=/usr/bin/env board", _BOARD),
        ("ExecStart=/bin/sh -c 'exec board'", _BOARD),
        (f"ExecStart=/opt/node/bin/node {NPM}/board/cli.js", _BOARD),
        ("WorkingDirectory=/data/web\nExecStart=node .", {"/data/web/package.json": '{"version": "2"}'}),
        ("ExecStart=/usr/local/bin/meter", {f"{SITE}/Meter-1.1.dist-info/RECORD": ""}),
        ("ExecStart=/usr/bin/python3 -m meter.core", {f"{SITE}/Meter-1.1.dist-info/RECORD": ""}),
        ("ExecStart=/opt/gw/venv/bin/python -m gw", _GATEWAY),
        ("ExecStart=/opt/gw/venv/bin/gwd", _GATEWAY),
        ("ExecStart=/opt/gw/venv/bin/gunicorn --bind unix:socket gw.wsgi:application", _GATEWAY),
        ("ExecStart=/usr/local/bin/forge web", {"/usr/local/bin/forge": f"{ELF}2"}),
        ("ExecStart=java -jar /opt/erp/erp.jar", {"/opt/erp/erp.jar": "2"}),
        ("ExecStart=java -cp /opt/erp/lib/* Main", {"/opt/erp/lib/erp-2.jar": "2"}),
        ("ExecStart=/opt/acme/mes/bin/mes", {"/opt/acme/mes/webapps/mes.war": "2"}),
        ("ExecStart=/opt/crm/run.sh", {"/opt/crm": "-> crm-1.3"}),
        ("ExecStart=/opt/crm/run.sh", {"/opt/crm-1.2/VERSION": "1.4\n"}),
        ("ExecStart=/opt/crm-1.2/run.sh", {UNIT: "[Service]\nExecStart=/opt/crm-1.3/run.sh"}),
    ],
)
def test_upgrade_is_another_release(tmp_path: Path, unit: str, change: Mapping[str, str]) -> None:
    node = create_node(tmp_path, unit)
    install(node, {"/data/web/package.json": '{"version": "1"}'})
    old = read_releases(node)["version:app.service"]
    install(node, change)
    new = read_releases(node)["version:app.service"]
    assessment = assess("version:app.service", NodeFact("n1", {"version": new}), NodeFact("n2", {"version": old}))
    assert assessment
    assert assessment.is_breaking


@pytest.mark.parametrize(
    ("unit", "file"),
    [
        ("ExecStart=/usr/local/bin/board", f"{NPM}/board/cli.js"),
        ("ExecStart=/usr/local/bin/board", f"{NPM}/board/node_modules/a/package.json"),
        (f"ExecStart=/opt/node/bin/node {NPM}/board/cli.js", "/opt/node/bin/node"),
        ("ExecStart=/usr/local/bin/meter", f"{SITE}/meter/__pycache__/core.pyc"),
        ("ExecStart=/usr/local/bin/meter", f"{SITE}/py_serial-4.dist-info/RECORD"),
        ("ExecStart=/opt/gw/venv/bin/gunicorn gw:app", f"{VENV}/gunicorn-21.dist-info/RECORD"),
        ("ExecStart=/opt/acme/mes/bin/mes", "/opt/acme/mes/bin/mes"),
        ("ExecStart=/opt/acme/mes/bin/mes", "/opt/acme/mes/lib/gc.log"),
        ("ExecStart=/opt/crm/run.sh", "/opt/crm-1.2/run.sh"),
    ],
)
def test_edit_is_no_other_release(tmp_path: Path, unit: str, file: str) -> None:
    before = read_releases(node := create_node(tmp_path, unit))
    install(node, {file: '#!/bin/sh\n{"version": "9"}'})
    assert read_releases(node) == before != {}


@pytest.mark.parametrize(
    "unit", ["ExecStart=/usr/sbin/appd --hook /usr/local/bin/forge", "ExecStartPre=/usr/local/bin/forge"]
)
def test_tool_of_a_service_has_no_release(tmp_path: Path, unit: str) -> None:
    assert read_releases(create_node(tmp_path, unit)) == {}


def test_metadata_that_a_restore_has_left_does_not_pass_for_the_newer_release(tmp_path: Path) -> None:
    install(node := create_node(tmp_path, "ExecStart=/opt/gw/venv/bin/gwd"), _GATEWAY)
    restored = read_releases(node)
    shutil.rmtree(node.root / VENV[1:] / "Gateway-1.dist-info")
    assert read_releases(node) == {"version:app.service": "2"} != restored


def test_packaged_or_local_program_has_no_release(tmp_path: Path) -> None:
    node = create_node(tmp_path, "ExecStart=/opt/node/bin/node /opt/erp/erp.jar")
    assert read_releases(node, ("/opt/erp",)) == {}
    node.write("/var/lib/dpkg/info/app.list", "/opt/erp/erp.jar\n")
    node.write("/var/lib/dpkg/status", "Package: app\nStatus: install ok installed\nVersion: 2\n")
    assert read_releases(node) == {}


@pytest.mark.parametrize(
    "script",
    [
        "exec /opt/crm-VERSION/run.sh",
        '/usr/local/bin/forge check\n/opt/crm-VERSION/run.sh "$@" >>/var/log/crm.log 2>&1 &\nwait',
        'RELEASE=VERSION  # Was 1.1.\nexport APP="/opt/crm-${RELEASE}"\nexec "$APP/run.sh" \\\n  --quiet',
        'APP=${APP:-/opt/crm-VERSION}; exec 2>&1; exec nohup "$APP"/run.sh',
        "# exec /opt/crm-1.2/run.sh\ncd /opt/crm-VERSION || exit 1\nMODE=a exec ./run.sh",
        'cd "$(dirname "$0")"\nif true; then exec ../../../opt/crm-VERSION/run.sh; fi',
        "while true; do\n  su app -c '/opt/crm-VERSION/run.sh'\n  sleep 1\ndone",
        "PATH=/opt/crm-VERSION:$PATH\nexec crm",
        '. /etc/crm.conf\nexec "$SOURCED/run.sh"',
        'exec "$FROM_UNIT/run.sh"',
        "exec /usr/local/bin/inner",
    ],
)
def test_wrapper_has_the_release_of_the_program_that_it_starts(tmp_path: Path, script: str) -> None:
    node = create_node(tmp_path, "EnvironmentFile=-/etc/default/crm\nExecStart=/usr/local/bin/start")
    files = {
        "/usr/local/bin/start": f"#!/bin/sh\nset -e\n{script}\n",
        "/usr/local/bin/inner": "#!/bin/bash\nexec /opt/crm-VERSION/run.sh",
        "/opt/crm-VERSION/crm": "-> run.sh",
        "/etc/crm.conf": "SOURCED=/opt/crm-VERSION",
        "/etc/default/crm": "FROM_UNIT='/opt/crm-VERSION'",
    }
    for version in ("1.2", "1.3"):
        install(node, {k.replace("VERSION", version): v.replace("VERSION", version) for k, v in files.items()})
        assert read_releases(node) == {"version:app.service": version}


@pytest.mark.parametrize(
    "script",
    [
        "/usr/local/bin/forge check\nexec /usr/sbin/appd",
        "/usr/local/bin/forge check; /usr/sbin/appd | /usr/local/bin/forge log",
        "exec /usr/sbin/appd --key $(/usr/local/bin/forge key)",
        "exec $UNKNOWN/usr/local/bin/forge",
        "exec /usr/local/bin/start\n" * 500,
        ". /usr/local/bin/start\n" * 500,
        "A=aa\n" + "A=$A$A\n" * 500 + "exec $A '\0",
    ],
    ids=range(7),
)
def test_tool_of_a_wrapper_has_no_release(tmp_path: Path, script: str) -> None:
    install(
        node := create_node(tmp_path, "ExecStart=/usr/local/bin/start"),
        {"/usr/local/bin/start": f"#!/bin/sh\n{script}"},
    )
    assert read_releases(node) == {}


@pytest.mark.parametrize(
    "script",
    [
        f"A={'x' * 4000}\nexec " + "${A-}" * 5000,
        f"A='{'x ' * 2000}'\nexec " + "$A " * 2000,
        "".join(f"a{number}= " for number in range(3000)) + "\nexec a" * 200,
    ],
    ids=["defaults", "words", "variables"],
)
def test_wrapper_takes_little_memory(tmp_path: Path, script: str) -> None:
    (tmp_path / "start").write_text(script)
    tracemalloc.start()
    try:
        assert list_started(Machine(str(tmp_path)), "/start", Invocation(()))
        assert tracemalloc.get_traced_memory()[1] < 10 << 20
    finally:
        tracemalloc.stop()


def test_wrapper_reads_few_files(tmp_path: Path) -> None:
    (tmp_path / "start").write_text(". /more\n" * 500 + "exec $A")
    (tmp_path / "more").write_text("A=x$A")
    (command,) = list_started(Machine(str(tmp_path)), "/start", Invocation(()))
    assert command.argv[0].count("x") < 20


@pytest.mark.parametrize(
    ("script", "name"), [("exec $(choose)", "/usr/local/bin/board"), ("exec board", "app.service")]
)
def test_processes_show_the_program_behind_a_script_but_not_its_tools(tmp_path: Path, script: str, name: str) -> None:
    node = create_node(tmp_path, "ExecStart=/usr/local/bin/start")
    install(node, {"/usr/local/bin/start": f"#!/bin/sh\n{script}"})
    node.write("/proc/self/mountinfo", "30 1 0:40 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")
    node.write("/sys/fs/cgroup/system.slice/app.service/cgroup.procs", "7\n8\n9\n")
    commands = {7: "/bin/sh /usr/local/bin/start", 8: "/usr/bin/node /usr/local/bin/board", 9: "/usr/local/bin/forge"}
    for pid, command in commands.items():
        node.write(f"/proc/{pid}/cmdline", command.replace(" ", "\0"))
        node.write(f"/proc/{pid}/status", f"PPid:\t{pid - 1}\n")
        (node.root / f"proc/{pid}/exe").symlink_to(command.split()[0])
        (node.root / f"proc/{pid}/root").symlink_to(node.root)
    assert read_releases(node) == {f"version:{name}": "1.0.0"}


@pytest.mark.parametrize(
    ("old", "new"),
    [("1.9.0", "1.10.0"), ("2.0.0-rc.1", "2.0.0"), ("2.0rc1", "2.0"), ("2.0.dev3", "2.0"), ("2.0", "2.0.post1")],
)
def test_order_of_releases(old: str, new: str) -> None:
    assert (is_older_release(old, new), is_older_release(new, old)) == (True, False)
