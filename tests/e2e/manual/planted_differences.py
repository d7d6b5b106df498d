"""Six services on two identical servers, and fifty differences that can arise on the Standby."""

from typing import NamedTuple

SOFTWARE = ("haproxy", "mariadb-server", "nginx", "openssl", "postgresql", "python3-venv", "redis-server")
_UNITS = {"crm": "mariadb", "www": "nginx", "lb": "haproxy", "cache": "redis-server", "shop": "shop"}
GROUPS = (*_UNITS, "db")

SETUP = r"""
set -e
systemctl disable --now --quiet mariadb nginx haproxy redis-server
sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf
printf '[mysqld]\nserver-id = %s\nreport-host = %s\nmax_connections = 500\n' "$(hostname | tr -d n)" "$(hostname)" \
    >/etc/mysql/mariadb.conf.d/90-crm.cnf
mkdir -p /etc/systemd/system/mariadb.service.d
printf '[Service]\nLimitNOFILE=100000\n' >/etc/systemd/system/mariadb.service.d/limits.conf

groupadd -g 2000 shop; groupadd -g 2001 reports; useradd -u 2000 -g shop -G reports shop
mkdir -p /opt/shop/bin /opt/shop/lib /etc/shop /srv/exports /var/www/intranet
install -d -o shop -g shop /var/log/shop /var/lib/shop
cp -L /usr/lib/*/libz.so.1 /opt/shop/lib/libcodec.so
cp /usr/bin/true /opt/shop/bin/migrate
python3 -m venv --without-pip /opt/shop/venv
echo 'VERSION = 1' >"$(echo /opt/shop/venv/lib/*/site-packages)/pricing.py"
echo 'TAX = 10' >/opt/shop/orders.py
cat >/opt/shop/server.py <<'EOF'
import ctypes, socket, time, orders, pricing
ctypes.CDLL("/opt/shop/lib/libcodec.so")
listener = socket.create_server(("", 8000))
time.sleep(86400)
EOF
printf 'DATABASE_HOST=billing.internal\nPASSWORD=first-secret\n' >/etc/default/shop; chmod 600 /etc/default/shop
printf 'log = /var/log/shop/shop.log\nexports = /srv/exports\nname = %s\n' "$(hostname)" >/etc/shop/shop.conf
cat >/etc/systemd/system/shop.service <<'EOF'
[Service]
User=shop
WorkingDirectory=/opt/shop
EnvironmentFile=/etc/default/shop
ExecStartPre=/opt/shop/bin/migrate
ExecStart=/opt/shop/venv/bin/python /opt/shop/server.py --config /etc/shop/shop.conf
EOF
echo '198.51.100.7 billing.internal' >>/etc/hosts
echo 'tmpfs /srv/exports tmpfs defaults 0 0' >>/etc/fstab; mount /srv/exports

mkdir -p /etc/ssl/shop; tar -C /etc/ssl/shop -xf /root/certificates.tar
for site in www api admin pay; do
    cat >/etc/nginx/sites-available/$site <<EOF
server {
    listen 443 ssl;
    server_name $site.example.com;
    ssl_certificate /etc/ssl/shop/$site.crt;
    ssl_certificate_key /etc/ssl/shop/$site.key;
    root /var/www/intranet;
}
EOF
    ln -s ../sites-available/$site /etc/nginx/sites-enabled/$site
done
printf 'listen stats\n    bind *:8404\n    stats enable\n' >>/etc/haproxy/haproxy.cfg
echo 'requirepass first-secret' >>/etc/redis/redis.conf
echo 'host all all 192.0.2.0/24 scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf
echo "archive_command = '/usr/local/bin/archive-wal %p'" >/etc/postgresql/15/main/conf.d/archive.conf
printf '#!/bin/sh\nexit 0\n' >/usr/local/bin/archive-wal; chmod 755 /usr/local/bin/archive-wal
systemctl daemon-reload
"""
"""The administrator's setup of each server. It expects the certificates in /root/certificates.tar."""

MANIFEST = "---\n".join(
    (
        *(
            f"apiVersion: hasys/v1\nkind: Group\nmetadata: {{name: {group}}}\n"
            "spec: {nodes: [{name: n1, priority: 100}, {name: n2}]}\n"
            for group in GROUPS
        ),
        *(
            f"apiVersion: hasys/v1\nkind: SystemdUnit\nmetadata: {{name: server, group: {group}}}\n"
            f"spec: {{unit: {unit}.service, after: [{'data' if group in ('crm', 'shop') else ''}]}}\n"
            for group, unit in _UNITS.items()
        ),
        *(
            f"apiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {{name: data, group: {group}}}\n"
            f"spec: {{path: {path}, firstCopy: n1}}\n"
            for group, path in (("crm", "/var/lib/mysql"), ("shop", "/var/lib/shop"))
        ),
        "apiVersion: hasys/v1\nkind: PostgreSQL\nmetadata: {name: server, group: db}\n"
        "spec: {cluster: 15/main, firstCopy: n1}\n",
    )
)

REPACK = r"""
repack() {
    rm -rf /root/repack; mkdir /root/repack; cd /root/repack; apt-get download -qq "$1" 2>/dev/null
    dpkg-deb -R ./*.deb tree; sed -i "s/^Version: .*/Version: $2/" tree/DEBIAN/control
    [ -z "$3" ] || printf '#!/bin/sh\nexit 1\n' >tree/DEBIAN/postinst
    dpkg-deb -Znone -b tree new.deb >/dev/null; dpkg -i --force-confold --force-depends new.deb
}
"""
"""A shell function that installs a package with another version. With a third argument, its configuration fails."""


class Planted(NamedTuple):
    """One difference, the command that creates it on the Standby, and the report that is expected."""

    name: str
    command: str
    group: str
    key: str
    """The key that reports the difference. For one that is missed, a word that its key would contain."""
    severity: str | None = "Breaking"
    """None for a difference that the comparison is known to miss."""


_MYSQL, _POSTGRESQL, _TLS = "/etc/mysql/mariadb.conf.d", "/etc/postgresql/15/main", "/etc/ssl/shop"


def _drop_in(unit: str, setting: str) -> str:
    directory = f"/etc/systemd/system/{unit}.service.d"
    return f"mkdir -p {directory}; printf '[Service]\\n{setting}\\n' >{directory}/override.conf"


# fmt: off
ROUNDS: tuple[tuple[Planted, ...], ...] = (
    (
        Planted("MariaDB listens on loopback", f"sed -i 's/= 0.0.0.0/= 127.0.0.1/' {_MYSQL}/50-server.cnf",
                "crm", f"file:{_MYSQL}/50-server.cnf"),
        Planted("tuning file was not copied", f"rm {_MYSQL}/90-crm.cnf", "crm", f"file:{_MYSQL}/90-crm.cnf"),
        Planted("leftover test setting", "printf '[mysqld]\\nread_only=1\\n' >/etc/mysql/conf.d/test.cnf",
                "crm", "file:/etc/mysql/conf.d/test.cnf"),
        Planted("world-writable configuration", "chmod 666 /etc/mysql/mariadb.cnf",
                "crm", "file:/etc/mysql/mariadb.cnf"),
        Planted("limit of open files was not raised", "rm /etc/systemd/system/mariadb.service.d/limits.conf",
                "crm", "limit:mariadb.service/LimitNOFILE"),
        Planted("mysql has another user ID", "usermod -u 1999 -d /nonexistent mysql", "crm", "uid:mysql"),
        Planted("mysql has another group ID", "groupmod -g 1999 mysql", "crm", "gid:mysql"),
        Planted("site is not enabled", "rm /etc/nginx/sites-enabled/api", "www", "file:/etc/nginx/sites-enabled/api"),
        Planted("certificate was not renewed", f"cp /root/expired.crt {_TLS}/www.crt", "www", f"file:{_TLS}/www.crt"),
        Planted("certificate for another name", f"cp {_TLS}/api.crt {_TLS}/admin.crt", "www", f"file:{_TLS}/admin.crt"),
        Planted("private key is missing", f"rm {_TLS}/pay.key", "www", f"file:{_TLS}/pay.key"),
        Planted("private key is an old one", f"cp {_TLS}/api.key {_TLS}/admin.key",
                "www", f"file:{_TLS}/admin.key", "Notable"),
        Planted("document root is missing", "rmdir /var/www/intranet", "www", "directory:/var/www/intranet"),
        Planted("another web server has port 80", "systemd-run -q python3 -m http.server 80", "www", "port:tcp/80"),
        Planted("typing error in the configuration", "echo 'bakend x' >>/etc/haproxy/haproxy.cfg",
                "lb", "file:/etc/haproxy/haproxy.cfg"),
        Planted("other options in /etc/default", "echo 'EXTRAOPTS=-de' >>/etc/default/haproxy",
                "lb", "file:/etc/default/haproxy"),
        Planted("chroot directory is missing", "rm -r /var/lib/haproxy", "lb", "directory:/var/lib/haproxy"),
        Planted("binding to foreign addresses", "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind",
                "lb", "sysctl:net.ipv4.ip_nonlocal_bind"),
        Planted("password was not rotated", "sed -i s/first-secret/old-secret/ /etc/redis/redis.conf",
                "cache", "file:/etc/redis/redis.conf"),
        Planted("log directory belongs to root", "chown root:root /var/log/redis", "cache", "directory:/var/log/redis"),
        Planted("memory limit", _drop_in("redis-server", "MemoryMax=64M"),
                "cache", "limit:redis-server.service/MemoryMax"),
        Planted("sandbox drop-in", _drop_in("haproxy", "PrivateNetwork=yes"), "lb", "unit:haproxy.service"),
        Planted("secret in the environment file", "sed -i s/first-secret/old-secret/ /etc/default/shop",
                "shop", "file:/etc/default/shop"),
        Planted("older application code", "echo 'TAX = 8' >/opt/shop/orders.py", "shop", "file:/opt/shop/orders.py"),
        Planted("program is not executable", "chmod 644 /opt/shop/bin/migrate",
                "shop", "program:/opt/shop/bin/migrate"),
        Planted("other build of a private library", "cp -L /usr/lib/*/libbz2.so.1 /opt/shop/lib/libcodec.so",
                "shop", "library:/opt/shop/lib/libcodec.so"),
        Planted("user lacks a group", "gpasswd -d shop reports", "shop", "user:shop"),
        Planted("log directory was never created", "rmdir /var/log/shop", "shop", "directory:/var/log/shop"),
        Planted("file system is not mounted", "umount /srv/exports", "shop", "mount:/srv/exports"),
        Planted("outdated entry in /etc/hosts",
                "sed s/100.7/100.6/ /etc/hosts >/root/hosts; cat /root/hosts >/etc/hosts",
                "shop", "host:billing.internal"),
        Planted("configuration is unreadable", "chmod 600 /etc/shop/shop.conf", "shop", "file:/etc/shop/shop.conf"),
        Planted("access rule is missing", f"sed -i '\\,192.0.2.0/24 scram,d' {_POSTGRESQL}/pg_hba.conf",
                "db", f"file:{_POSTGRESQL}/pg_hba.conf"),
        Planted("other time zone in PostgreSQL", f"echo \"timezone = 'Asia/Seoul'\" >>{_POSTGRESQL}/postgresql.conf",
                "db", f"file:{_POSTGRESQL}/postgresql.conf"),
        Planted("archive script is missing", "rm /usr/local/bin/archive-wal",
                "db", "program:/usr/local/bin/archive-wal"),
        Planted("other time zone of the machine", "ln -sf /usr/share/zoneinfo/Asia/Seoul /etc/localtime",
                "db", "system:timezone"),
        Planted("private CA is trusted on one node", f"cp {_TLS}/api.crt /usr/local/share/ca-certificates/shop.crt",
                "shop", "file:/usr/local/share/ca-certificates/shop.crt", "Notable"),
        Planted("firewall blocks the port",
                "nft 'add table inet site; add chain inet site in { type filter hook input priority 0; }; "
                "add rule inet site in tcp dport 3306 drop'", "crm", "firewall", None),
        Planted("other version of a pip package",
                "echo 'VERSION = 0' >$(echo /opt/shop/venv/lib/*/site-packages)/pricing.py",
                "shop", "software:/opt/shop/venv"),
        Planted("cron job exists on one node", "mkdir -p /etc/cron.d; echo '0 3 * * * shop true' >/etc/cron.d/cleanup",
                "shop", "unprotected-job:/etc/cron.d/cleanup:6e0e31", "Notable"),
    ),
    (
        Planted("older version of the service", "repack haproxy 2.4.0-1", "lb", "package:haproxy"),
        Planted("newer version of the service", "repack mariadb-client-core 1:10.11.99-1",
                "crm", "package:mariadb-client-core", "Notable"),
        Planted("installation never finished", "! repack redis-server 5:7.0.99-1 fail",
                "cache", "package:redis-server"),
        Planted("security update of a library is missing", "repack liblua5.3-0 5.3.6-1",
                "lb", "package:liblua5.3-0", "Notable"),
        Planted("dependency was removed by force", "dpkg -r --force-depends galera-4", "crm", "package:mariadb-server"),
        Planted("shared library was deleted", "rm /usr/lib/*/libjemalloc.so.2",
                "cache", "program:/usr/bin/redis-server"),
        Planted("program is truncated", "truncate -s 1M /usr/sbin/mariadbd", "crm", "program:/usr/sbin/mariadbd"),
        Planted("unit is masked", "ln -s /dev/null /etc/systemd/system/nginx.service", "www", "unit:nginx.service"),
        Planted("unit was never copied", "rm /etc/systemd/system/shop.service", "shop", "unit:shop.service"),
        Planted("user is missing", "userdel haproxy", "lb", "user:haproxy"),
        Planted("package is not installed", "dpkg -r --force-depends nginx", "www", "package:nginx"),
    ),
)
"""The differences. Those of one round are planted together, and those of a later round would hide earlier ones."""
# fmt: on
