"""The manifest and the initialization of a MariaDB under test."""

import shutil
import subprocess
from pathlib import Path

MARIADBD = Path("/usr/sbin/mariadbd")
MANIFEST = """---
apiVersion: hasys/v1
kind: Database
metadata: {name: server, group: db}
spec:
  after: [disk, db-ip]
  user: mysql
  workingDirectory: "{point}"
  start: [sh, "{point}/start", "{point}"]
  stop: [mariadb-admin, --no-defaults, -S, "{point}/sock", -u, mysql, shutdown]
  status: [mariadb-admin, --no-defaults, -S, "{point}/sock", -u, mysql, --silent, ping]
  checkInterval: 500ms
  startTimeout: 60s
"""
START_SCRIPT = """cd "$1" && rm -f sock
mariadbd --no-defaults --datadir="$1/data" --socket="$1/sock" --pid-file="$1/pid" --bind-address=0.0.0.0 --port=3306 \\
  --innodb-buffer-pool-size=32M --innodb-log-file-size=32M --skip-name-resolve >>log 2>&1 &
until mariadb-admin --no-defaults -S sock -u mysql --silent ping >/dev/null 2>&1; do
  kill -0 $! || { tail -n 1 log; exit 1; }
  sleep 0.1
done
"""
"""Returns only when the server accepts clients, as a start command must."""
SETUP_SQL = """create database d;
create table d.t (n int) engine=innodb;
create user w@'10.77.0.%';
grant all on d.* to w@'10.77.0.%';
"""


def init_database(mount_point: Path) -> None:
    """Create a database with one table and a user for the client."""
    data = mount_point / "data"
    data.mkdir()
    for path in (mount_point, data):
        shutil.chown(path, "mysql", "mysql")
    (mount_point / "start").write_text(START_SCRIPT)
    install = ["mariadb-install-db", "--no-defaults", f"--datadir={data}", "--user=mysql", "--skip-test-db"]
    subprocess.run(install, check=True, capture_output=True)
    bootstrap: list[str | Path] = [MARIADBD, "--no-defaults", "--bootstrap", f"--datadir={data}", "--user=mysql"]
    statements = "flush privileges;\n" + SETUP_SQL
    subprocess.run(bootstrap, input=statements.encode(), check=True, capture_output=True)
