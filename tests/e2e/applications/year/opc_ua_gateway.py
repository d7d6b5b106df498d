"""An in-house OPC UA gateway that pip has installed in /opt. Each record is a row in its SQLite database."""

from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import RELEASE_DIR, Release

_VENV = "/opt/gateway"
_LIBRARY = "asyncua==3.0.1"
_SETUP = f"""
mkdir /usr/src/gateway; cd /usr/src/gateway
printf '[project]\\nname = "gateway"\\nversion = "1"\\ndependencies = ["asyncua"]\\n' >pyproject.toml
cat >gateway.py <<'END'
import asyncio, sqlite3, asyncua
database = sqlite3.connect("/var/lib/gateway/batches.db", isolation_level=None)
database.execute("create table if not exists batches (name)")
@asyncua.uamethod
async def report(parent, name):
    if name != "all":
        database.execute("insert into batches values (?)", [name])
    return " ".join(name for name, in database.execute("select name from batches"))
async def main():
    await (server := asyncua.Server()).init()
    text = asyncua.ua.Argument.scalar(asyncua.ua.NodeIds.String)
    await server.nodes.objects.add_method(1, "Report", report, [text], [text])
    async with server:
        await asyncio.Event().wait()
asyncio.run(main())
END
python3 -m venv {_VENV}; {_VENV}/bin/pip install -q .
adduser -q --system --group gateway
cat >/etc/systemd/system/gateway.service <<'END'
[Service]
User=gateway
StateDirectory=gateway
ExecStart={_VENV}/bin/python -m gateway
Restart=on-failure
[Install]
WantedBy=multi-user.target
END
systemctl enable gateway
"""
_CLIENT = f"""
store() {{ timeout 60 {_VENV}/bin/uacall -u opc.tcp://$server:4840 --timeout 10 -n i=85 -m 1:Report -t string $1; }}
list() {{ store all; }}
"""
_PIP = f"{_VENV}/bin/pip --no-cache-dir"
_RELEASE = Release(
    f"""cp /usr/src/gateway/{{gateway.py,pyproject.toml}} .; sed -i 's/"1"/"2"/' pyproject.toml
    echo '# The second version' >>gateway.py; {_PIP} wheel -q --no-deps --no-index -f /srv/wheels .""",
    f"{_PIP} install --no-index {RELEASE_DIR}/gateway-2-*.whl && systemctl restart gateway && sh {RELEASE_DIR}/migrate",
    f"{_PIP} show gateway | grep -x 'Version: 2'",
)
OPC_UA_GATEWAY = Service(
    "gateway",
    Software(["python3-venv"], _SETUP, wheels=[_LIBRARY, "setuptools", "wheel"], recommends=True),
    _CLIENT,
    Software(["python3-venv"], f"python3 -m venv {_VENV}; {_PIP} install -q asyncua", wheels=[_LIBRARY]),
    _RELEASE,
)
