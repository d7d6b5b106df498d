"""Rearrange Debian's programs on lab machines into the paths, unit names and users of Red Hat's packages.

The layouts are those of Red Hat 9, except for Redis, whose single /etc/redis.conf is that of Red Hat 8.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from hasys.lab import booted
from hasys.lab.played import Play
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.support.lab.instrumented import Cluster

EXISTING = 900_000
"""The number that only the first server has stored before the installation."""

_BOOT_SCRIPT = """
set -e
own=$1/$(hostname)/usr; shift
mkdir -p "$own" "$own.work"
mount -t overlay -o "lowerdir=/usr,upperdir=$own,workdir=$own.work" overlay /usr
if [ ! -e /usr/lib64/httpd ]; then
  cd /usr/lib/systemd/system
  rm -rf apache* mariadb* mysql* redis* smb* nmb* samba* nginx* /usr/bin/dpkg-query /usr/sbin/nginx
  mkdir -p /usr/lib64/httpd /usr/lib/python3/dist-packages/dnf-plugins
  ln -s /usr/lib/apache2/modules /usr/lib64/httpd/modules
  [ ! -e /usr/sbin/apache2 ] || mv /usr/sbin/apache2 /usr/sbin/httpd
  [ ! -e /usr/sbin/mariadbd ] || { mv /usr/sbin/mariadbd /usr/libexec && ln -s /usr/libexec/mariadbd /usr/sbin; }
  cd /
fi
exec "$@"
"""
"""Gives a machine a /usr of its own, without Debian's units, and then runs its other arguments."""

_COMMON = """
rm /var/lib/dpkg/status
mkdir -p /etc/rpm /var/lib/rpm
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
unit() {
  printf '[Service]\\n%b\\n[Install]\\nWantedBy=multi-user.target\\n%b\\n' "$2" "$3" >/etc/systemd/system/$1.service
  systemctl daemon-reload
  systemctl enable --now $1.service
}
"""

_MARIADB = f"""
rm -rf /etc/mysql /var/lib/mysql/*
install -d -o mysql -g mysql /var/log/mariadb /var/cache/mariadb
chown mysql: /var/lib/mysql
printf '[client-server]\\nsocket=/var/lib/mysql/mysql.sock\\n!includedir /etc/my.cnf.d\\n' >/etc/my.cnf
printf '[mysqld]\\ndatadir=/var/lib/mysql\\nlog-error=/var/log/mariadb/mariadb.log\\nskip-name-resolve\\n' \\
  >/etc/my.cnf.d/mariadb-server.cnf
echo tmpdir=/var/cache/mariadb >>/etc/my.cnf.d/mariadb-server.cnf  # The machines share /tmp.
mariadb-install-db --user=mysql --skip-test-db --force
unit mariadb 'Type=notify\\nUser=mysql\\nUMask=007\\nRestart=on-abort
ExecStart=/usr/libexec/mariadbd --basedir=/usr' \\
  'Alias=mysql.service mysqld.service'
[ $(hostname) = n1 ] || exit 0
printf '[mysqld]\\nmax_connections=77\\n' >>/etc/my.cnf
mariadb -e "create database d; create table d.t (n int); insert into d.t values ({EXISTING});
  create user w@'%'; grant all on d.* to w@'%'"
"""

_APACHE = f"""
rm -rf /etc/apache2
useradd -r -u 48 apache
mkdir -p /etc/httpd/conf /etc/httpd/conf.d /var/log/httpd
install -d -o apache /var/www/html/files /var/lib/httpd
ln -s ../../var/log/httpd /etc/httpd/logs
ln -s ../../var/lib/httpd /etc/httpd/state
ln -s ../../usr/lib64/httpd/modules /etc/httpd/modules
ln -s /run/httpd /etc/httpd/run
for m in mpm_event authz_core dav dav_fs mime autoindex; do
  echo "LoadModule ${{m}}_module modules/mod_$m.so"
done >/etc/httpd/conf/httpd.conf
printf '%s\\n' 'Listen 80' 'User apache' 'Group apache' 'ServerName localhost' 'DocumentRoot /var/www/html' \\
  'PidFile run/httpd.pid' 'ErrorLog logs/error_log' 'IncludeOptional conf.d/*.conf' >>/etc/httpd/conf/httpd.conf
echo "TypesConfig /dev/null" >>/etc/httpd/conf/httpd.conf
if [ $(hostname) = n1 ]; then
  printf '%s\\n' 'DavLockDB state/davlock' '<Directory /var/www/html/files>' 'Dav On' 'Options Indexes' \\
    '</Directory>' >/etc/httpd/conf.d/files.conf
  touch /var/www/html/files/{EXISTING}
fi
unit httpd 'RuntimeDirectory=httpd\\nKillSignal=SIGWINCH\\nKillMode=mixed
ExecStart=/usr/sbin/httpd -d /etc/httpd -f conf/httpd.conf -DFOREGROUND'
"""

_REDIS = f"""
rm -rf /etc/redis
chown redis: /var/lib/redis
printf '%s\\n' 'bind 0.0.0.0' 'protected-mode no' 'dir /var/lib/redis' 'appendonly yes' 'appendfsync always' \\
  >/etc/redis.conf
unit redis 'Type=notify\\nUser=redis\\nExecStart=/usr/bin/redis-server /etc/redis.conf --supervised systemd'
[ $(hostname) != n1 ] || redis-cli rpush t {EXISTING}
"""

_SAMBA = f"""
useradd office
chown office /srv/files
printf '[global]\\nsecurity = user\\n[homes]\\nbrowseable = No\\n' >/etc/samba/smb.conf
printf 'secret\\nsecret\\n' | smbpasswd -s -a office
[ $(hostname) != n1 ] || touch /srv/files/{EXISTING}
unit smb 'Type=notify\\nNotifyAccess=all\\nExecStart=/usr/sbin/smbd --foreground --no-process-group'
"""


@dataclass(frozen=True, slots=True)
class Layout:
    """The installation of one program."""

    script: str
    directories: Sequence[str]
    """The directories that will be replicated, and therefore must not be on the machine's overlay."""
    process: str


LAYOUTS = {
    "mariadb": Layout(_MARIADB, ["/var/lib/mysql", "/etc/my.cnf.d"], "/usr/libexec/mariadbd"),
    "website": Layout(_APACHE, ["/var/www", "/etc/httpd"], "/usr/sbin/httpd"),
    "redis": Layout(_REDIS, ["/var/lib/redis"], "/usr/bin/redis-server 0.0.0.0"),
    "samba": Layout(_SAMBA, ["/srv/files"], "smbd"),
}
_debian_boot = booted.boot


def boot(disks: str, *, whole: bool = False) -> tuple[str, ...]:
    """Replace :func:`hasys.lab.booted.boot`."""
    return ("sh", "-c", _BOOT_SCRIPT, "boot", disks, *_debian_boot(disks, whole=whole))


class RedHatPlay(Play):
    """The test of a module, in which the module must detect every path and the unit."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        module, layout = builtin_modules()[name], LAYOUTS[name]
        test = replace(parse_tests(module)[-1], server=_COMMON + layout.script, kill=layout.process)
        super().__init__(cluster, module, name, test)
        self.packages = test.packages
        self.answers = {key: value for key, value in self.answers.items() if key in ("address", "clients", "cloud")}
        self._data_dirs = list(layout.directories)
