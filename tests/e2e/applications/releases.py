"""Programs that migrate their data when they start, and a client that tells which release serves which data."""

from hasys.lab.shell import until
from hasys.resources.systemd_unit.upgrades.record import ATTRIBUTE
from tests.e2e.applications.office import VIP
from tests.e2e.manual.servers import WAIT_SECONDS, Servers

DATA = "/var/lib/board"
BOARD_PORT, TILL_PORT = 8001, 8004
REFUSAL = "hasys data downgrade app"
_SERVER = """#!/usr/bin/env python3
import http.server, os
with open("{file}", "a+") as file:  # The migration. It needs no new block once the file exists.
    file.write("{release}"); file.flush(); os.fsync(file.fileno()); file.seek(0)
    page = "code={release} data=" + max(file.read())
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + page.encode())
http.server.HTTPServer(("", {port}), Handler).serve_forever()
"""
_UNIT = "[Service]\nExecStart={program}\n[Install]\nWantedBy=multi-user.target\n"
_CONTROL = "Package: till\nVersion: {release}\nArchitecture: all\nMaintainer: root\nDescription: test\n"


def install_board(servers: Servers, node: str, release: int) -> None:
    """Unpack a release of the unpackaged program, and point its link there."""
    program = f"/opt/board-{release}.0/bin/board"
    servers.write(node, program, _SERVER.format(file=f"{DATA}/board", release=release, port=BOARD_PORT))
    servers.write(node, "/etc/systemd/system/board.service", _UNIT.format(program="/opt/board/bin/board"))
    servers[node].run(
        f"mkdir -p {DATA} && chmod +x {program} && ln -sfn board-{release}.0 /opt/board && systemctl daemon-reload"
    )


def install_till(servers: Servers, node: str, release: int) -> str:
    """Install a version of the packaged program, which no repository has. Return the output of apt."""
    servers.write(node, "till/usr/bin/till", _SERVER.format(file=f"{DATA}/till", release=release, port=TILL_PORT))
    servers.write(node, "till/lib/systemd/system/till.service", _UNIT.format(program="/usr/bin/till"))
    servers.write(node, "till/DEBIAN/control", _CONTROL.format(release=release))
    build = "chmod +x till/usr/bin/till && dpkg-deb -b till /tmp/till.deb"
    return servers[node].run(f"{build} && apt-get -y -qq install /tmp/till.deb && systemctl daemon-reload").output


def read_record(servers: Servers, node: str) -> str:
    """Return the JSON of the record on the Active, or an error message."""
    script = f'import base64, os, zlib; print(zlib.decompress(base64.b64decode(os.getxattr("{DATA}", "{ATTRIBUTE}"))))'
    return servers[node].run(f"python3 -c '{script}'", check=False).output


def prevent_copies(servers: Servers, *nodes: str) -> None:
    """Keep these nodes from storing the copy of a release, which would race with the next power loss."""
    for node in nodes:
        servers[node].run(f"cd /etc/hasys/*/{node}/data && mkdir -p releases && mount -t tmpfs -o ro none releases")


def allow_copies(servers: Servers, node: str) -> None:
    servers[node].run(f"umount --lazy /etc/hasys/*/{node}/data/releases")


def wait_served(servers: Servers, release: int, port: int = BOARD_PORT, address: str = VIP) -> None:
    """Wait for the first answer, which must come from this release."""
    page = until(lambda: servers.get(f"http://{address}:{port}"), WAIT_SECONDS, "an answer", every=0.1)
    assert page == f"code={release} data={release}"


def wait_refused(servers: Servers, node: str, port: int = BOARD_PORT, address: str = VIP) -> str:
    """Wait until the status shows a refusal on the node, and return it. The client must get no answer meanwhile."""

    def read_refusal() -> str:
        page = servers.get(f"http://{address}:{port}")
        assert not page, f"the start was not refused: {page}"
        status = " ".join(servers[node].run("hasys status", check=False).output.split())
        return status if REFUSAL in status and " Failed " in status else ""

    return until(read_refusal, WAIT_SECONDS, f"a refusal on {node}", every=0.5)
