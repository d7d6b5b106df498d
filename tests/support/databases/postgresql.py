"""The manifest and the initialization of a PostgreSQL under test."""

import shutil
import subprocess
from pathlib import Path

from tests.support.databases.harness import VIP

BIN_DIR = next(iter(sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)), Path("/none"))
MANIFEST = f"""---
apiVersion: hasys/v1
kind: Database
metadata: {{name: server, group: db}}
spec:
  after: [disk, db-ip]
  user: postgres
  workingDirectory: "{{point}}"
  start: [{BIN_DIR}/pg_ctl, -D, "{{point}}/data", -l, "{{point}}/log", -w, -t, "60", start]
  stop: [{BIN_DIR}/pg_ctl, -D, "{{point}}/data", -m, fast, -w, stop]
  status: [{BIN_DIR}/pg_isready, -q, -h, "{{point}}"]
  checkInterval: 500ms
  startTimeout: 60s
"""
CONNINFO = f"host={VIP} user=postgres dbname=postgres connect_timeout=2 tcp_user_timeout=2000"


def init_database(mount_point: Path) -> None:
    """Create a database with one table."""
    shutil.chown(mount_point, "postgres", "postgres")
    data = mount_point / "data"
    as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--"]
    initdb: list[str | Path] = [*as_postgres, BIN_DIR / "initdb", "-D", data, "-A", "trust"]
    subprocess.run(initdb, check=True, capture_output=True, cwd=mount_point)
    with (data / "postgresql.conf").open("a") as file:
        file.write(f"\nlisten_addresses = '*'\nunix_socket_directories = '{mount_point}'\nmax_wal_size = 64MB\n")
    with (data / "pg_hba.conf").open("a") as file:
        file.write("\nhost all all 10.77.0.0/24 trust\n")
    single: list[str | Path] = [*as_postgres, BIN_DIR / "postgres", "--single", "-D", data, "postgres"]
    subprocess.run(single, input=b"create table t (n int)\n", check=True, capture_output=True, cwd=mount_point)
