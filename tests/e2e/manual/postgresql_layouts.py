"""Reproduce on a Debian machine the directories and units of other PostgreSQL installations."""

import subprocess
from dataclasses import dataclass

from tests.e2e.manual.servers import Servers
from tests.support.databases import postgresql_versions

AS_POSTGRES = "cd / && runuser -u postgres --"
_UNIT = """\
[Unit]
Description=PostgreSQL database server
After=network.target
[Service]
User=postgres
Group=postgres
{service}
ExecReload=/bin/kill -HUP $MAINPID
KillMode=mixed
KillSignal=SIGINT
TimeoutSec=0
[Install]
WantedBy=multi-user.target
"""


@dataclass(frozen=True, slots=True)
class Layout:
    """One way to install PostgreSQL."""

    version: int
    bin_dir: str
    data: str
    unit: str = ""
    service: str = ""
    """The lines of the unit's ``[Service]`` section that differ between the installations."""
    drop_in: str = ""
    """An administrator's drop-in for the unit."""

    def unit_text(self) -> str:
        return _UNIT.format(service=self.service)


RED_HAT = Layout(
    15,
    "/usr/bin",
    "/var/lib/pgsql/data",
    "postgresql.service",
    "Type=notify\nEnvironment=PGDATA=/var/lib/pgsql/data\nExecStart=/usr/bin/postmaster -D ${PGDATA}",
)
PGDG = Layout(
    17,
    "/usr/pgsql-17/bin",
    "/srv/db/17",
    "postgresql-17.service",
    # The package has Type=notify, which the build for the tests does not support.
    "Type=exec\nEnvironment=PGDATA=/var/lib/pgsql/17/data/\nExecStart=/usr/pgsql-17/bin/postgres -D ${PGDATA}\n"
    "Restart=on-failure",
    "[Service]\nEnvironment=PGDATA=/srv/db/17/\n",
)
OWN_UNIT = Layout(
    17,
    "/home/postgres/pgsql/bin",
    "/srv/pgdata",
    "shopdb.service",
    "Type=forking\nPIDFile=/srv/pgdata/postmaster.pid\nExecStart=/home/postgres/pgsql/bin/pg_ctl start -D /srv/pgdata\n"
    "ExecStop=/home/postgres/pgsql/bin/pg_ctl stop -D /srv/pgdata\nRestart=always",
)
NO_UNIT = Layout(17, "/home/postgres/pgsql/bin", "/srv/pgdata")


def install(servers: Servers, name: str, layout: Layout) -> None:
    """Replace Debian's instance on a server with an empty, running one in ``layout``."""
    server = servers[name]
    server.run("pg_dropcluster --stop 15 main && systemctl disable --now postgresql")
    server.run("rm /lib/systemd/system/postgresql*.service /lib/systemd/system-generators/postgresql-generator")
    if postgresql_versions.is_debian_build(layout.version):
        server.run(f"mv /usr/lib/postgresql/15/bin/* {layout.bin_dir} && ln -s /usr/lib/postgresql/15/lib/* /usr/lib")
    else:
        # The build has its original path compiled in, for the time zones.
        prefix, target = postgresql_versions.bin_dir(layout.version).parent, layout.bin_dir.removesuffix("/bin")
        server.run(f"mkdir -p {target} {prefix.parent} && ln -s {target} {prefix}")
        subprocess.run(["cp", "-a", f"{prefix}/.", server.machine.root / target.lstrip("/")], check=True)
        server.run("test ! -d /home/postgres || chown -R postgres: /home/postgres")
    server.run(f"install -d -o postgres -g postgres -m 700 {layout.data}")
    server.run(f"{AS_POSTGRES} {layout.bin_dir}/initdb -N --auth-local=peer --auth-host=ident -D {layout.data}")
    settings = "logging_collector = on\\nunix_socket_directories = '/var/run/postgresql, /tmp'\\n"
    server.run(f'printf "{settings}" >>{layout.data}/postgresql.conf')
    if layout.drop_in:
        servers.write(name, f"/etc/systemd/system/{layout.unit}.d/override.conf", layout.drop_in)
    if layout.unit:
        servers.write(name, f"/usr/lib/systemd/system/{layout.unit}", layout.unit_text())
        server.run(f"systemctl daemon-reload && systemctl enable --now {layout.unit}")
    else:
        server.run(f"{AS_POSTGRES} {layout.bin_dir}/pg_ctl -D {layout.data} -l /tmp/postgresql.log start")
    servers.wait_success(name, f"{layout.bin_dir}/pg_isready")
