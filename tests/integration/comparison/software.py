"""Two machines with programs from npm, pip and archives."""

from collections.abc import Mapping
from pathlib import Path

from hasys.comparison.collector import GroupRequest
from hasys.comparison.coverage import GroupState
from hasys.model.difference_rules import VERSION_KEY
from tests.integration.comparison.machines import SERVICE, Node

NPM, SITE = "/usr/local/lib/node_modules", "/usr/local/lib/python3.11/dist-packages"
VENV = "/opt/gw/venv/lib/python3.11/site-packages"
SOFTWARE = {
    "/usr/bin/env": "",
    "/usr/bin/java": "",
    "/usr/bin/node": "",
    "/bin/sh": "",
    "/usr/bin/python3.11": "",
    "/usr/bin/python3": "-> python3.11",
    "/usr/local/bin/board": "-> ../lib/node_modules/board/cli.js",
    "/usr/local/bin/start": "#!/bin/sh\nexec board --quiet\n",
    f"{NPM}/board/cli.js": "#!/usr/bin/env node\n",
    f"{NPM}/board/package.json": '{"version": "1.0.0", "peerDependencies": {"@ui/kit": "1"}}',
    f"{NPM}/board/node_modules/a/view.html": "1",
    f"{NPM}/board-ldap/index.js": "1",
    f"{NPM}/@ui/kit/index.js": "1",
    f"{NPM}/other/index.js": "1",
    "/usr/local/bin/meter": "#!/usr/bin/env python3\nimport meter\n",
    f"{SITE}/meter/core.py": "1",
    f"{SITE}/Meter-1.0.dist-info/RECORD": "meter/core.py,,\nMeter-1.0.dist-info/RECORD,,\n../../../bin/meter,,\n",
    f"{SITE}/Meter-1.0.dist-info/METADATA": "Requires-Dist: Py-Serial>=3\nRequires-Dist: glances; extra == 'top'",
    f"{SITE}/serial.py": "1",
    f"{SITE}/py_serial-3.dist-info/RECORD": "serial.py,,",
    f"{SITE}/loose.py": "1",
    "/opt/gw/venv/pyvenv.cfg": "include-system-site-packages = false",
    "/opt/gw/venv/bin/python": "-> /usr/bin/python3",
    f"{VENV}/gw.py": "1",
    f"{VENV}/__editable__.local.pth": "/home/kim/local/src\n",
    "/home/kim/local/src/local.py": "1",
    "/opt/erp/erp.jar": "1",
    "/opt/erp/lib/driver.jar": "1",
    "/opt/erp/lib/native/a.so": "1",
    "/opt/erp/lib/state.db": "1",
    "/opt/erp/data/upload.js": "1",
    "/data/web/package.json": "{}",
    "/data/web/src/server.js": "1",
    "/data/tool/bin/tool": "1",
    "/data/tool/lib/libtool.so.1": "1",
    "/opt/acme/mes/bin/mes": "1",
    "/opt/acme/mes/lib/a.jar": "1",
    "/opt/acme/mes/webapps/ROOT/index.jsp": "1",
    "/opt/acme/other/lib/a.jar": "1",
    "/opt/shop": "-> shop-1",
    **{f"/opt/shop-{n}/{name}": text for n in "12" for name, text in (("bin/run", "1"), ("lib/a.jar", n))},
}


def install(node: Node, files: Mapping[str, str]) -> None:
    for path, content in files.items():
        (file := node.root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
        file.unlink(missing_ok=True)
        if content.startswith("-> "):
            file.symlink_to(content[3:])
        else:
            node.write(path, content, 0o755 if "/bin/" in path or content.startswith("#!") else 0o644)


def read_releases(node: Node, local_paths: tuple[str, ...] = ()) -> dict[str, str]:
    state = GroupState(uid="g", node=node.name, epoch=1, is_running=True, local_paths=local_paths)
    facts = node.collector.collect({"g": GroupRequest(SERVICE, state=state)}, b"k")["g"].facts
    return {key: fact.attributes["version"] for key, fact in facts.items() if key.startswith(VERSION_KEY)}


def create_pair(root: Path, unit: str) -> tuple[Node, Node]:
    nodes = Node(root, "n1", "192.0.2.11"), Node(root, "n2", "192.0.2.12")
    for node in nodes:
        install(node, {**SOFTWARE, "/lib/systemd/system/app.service": f"[Service]\n{unit}\n", "/etc/ssl/app.crt": ""})
        with (node.root / "var/lib/dpkg/info/app.list").open("a") as packaged:
            packaged.writelines(f"{path}\n" for path in SOFTWARE if path.startswith(("/usr/bin/", "/bin/")))
    return nodes
