"""A Debian package with the MySQL of conda-forge, which has neither a unit nor a configuration.

The name, the unit and the paths imitate those of Oracle's package.
"""

import hashlib
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.e2e.install.root_filesystems import CACHE_DIR

NAME = "mysql-community-server"
PREFIX = Path("/opt/hasys-tests/mysql/9")
"""tools/mysql.sh installs it."""
_HOME = "usr/lib/mysql"
_PROGRAMS = {"mysqld": "sbin", "mysql": "bin", "mysqladmin": "bin", "mysqldump": "bin"}
_FILES = {
    "DEBIAN/control": f"""Package: {NAME}
Version: 9-1
Architecture: all
Maintainer: The tests of hasys
Depends: adduser
Conflicts: mariadb-server, mariadb-server-core, mariadb-client-core
Description: MySQL
""",
    "DEBIAN/conffiles": "/etc/mysql/my.cnf\n/etc/mysql/mysql.conf.d/mysqld.cnf\n",
    "DEBIAN/postinst": """#!/bin/sh -e
adduser -q --system --group --no-create-home --home /var/lib/mysql mysql
install -d -o mysql -g mysql -m 750 /var/lib/mysql /var/log/mysql
[ -d /var/lib/mysql/mysql ] || mysqld --initialize-insecure --user=mysql
deb-systemd-helper enable mysql.service
systemctl daemon-reload
deb-systemd-invoke start mysql.service
""",
    "etc/mysql/my.cnf": "[client]\nsocket = /var/run/mysqld/mysqld.sock\n!includedir /etc/mysql/mysql.conf.d/\n",
    "etc/mysql/mysql.conf.d/mysqld.cnf": f"""[mysqld]
basedir = /{_HOME}
pid-file = /var/run/mysqld/mysqld.pid
socket = /var/run/mysqld/mysqld.sock
datadir = /var/lib/mysql
log-error = /var/log/mysql/error.log
bind-address = 127.0.0.1
mysqlx-bind-address = 127.0.0.1
mysqlx-socket = /var/run/mysqld/mysqlx.sock
""",
    "lib/systemd/system/mysql.service": """[Unit]
Description=MySQL Community Server
After=network.target
[Service]
User=mysql
Group=mysql
Type=notify
ExecStart=/usr/sbin/mysqld
TimeoutSec=0
LimitNOFILE=10000
Restart=on-failure
RestartPreventExitStatus=1
RestartForceExitStatus=16
Environment=MYSQLD_PARENT_PID=1
RuntimeDirectory=mysqld
[Install]
WantedBy=multi-user.target
""",
}


def build_package() -> Path:
    """Return the cached package."""
    key = repr((_FILES, _PROGRAMS, sorted(path.name for path in (PREFIX / "conda-meta").iterdir())))
    package = CACHE_DIR / f"{NAME}_{hashlib.sha256(key.encode()).hexdigest()[:12]}.deb"
    if package.exists():
        return package
    with tempfile.TemporaryDirectory(dir=CACHE_DIR) as directory:
        tree = Path(directory) / "tree"
        for path, text in _FILES.items():
            (tree / path).parent.mkdir(parents=True, exist_ok=True)
            (tree / path).write_text(text)
        (tree / "DEBIAN/postinst").chmod(0o755)
        for path in ("lib", "share/mysql"):
            shutil.copytree(PREFIX / path, tree / _HOME / path, symlinks=True)
        for path in (f"{_HOME}/bin", "usr/bin", "usr/sbin"):
            (tree / path).mkdir()
        for program, path in _PROGRAMS.items():  # The programs find their libraries relative to their real path.
            shutil.copy(PREFIX / "bin" / program, tree / _HOME / "bin")
            (tree / "usr" / path / program).symlink_to(f"/{_HOME}/bin/{program}")
        subprocess.run(["dpkg-deb", "-Znone", "--build", tree, f"{tree}.deb"], check=True)
        return Path(f"{tree}.deb").rename(package)
