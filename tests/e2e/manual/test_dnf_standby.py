"""Protect a PostgreSQL server from RPM packages, which the real dnf installs on a Standby that has only hasys."""

import pytest

from tests.e2e.manual.expectations import run_inline
from tests.e2e.manual.postgresql_layouts import AS_POSTGRES, Layout
from tests.e2e.manual.servers import ADDRESSES, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

LAYOUT = Layout(
    15,
    "/usr/pgsql-15/bin",
    "/var/lib/pgsql/15/data",
    "postgresql-15.service",
    "Type=notify\nEnvironment=PGDATA=/var/lib/pgsql/15/data/\nExecStart=/usr/pgsql-15/bin/postgres -D ${PGDATA}",
)
_LEAVE_DEBIAN = r"""set -e
pg_dropcluster --stop 15 main; systemctl disable --now postgresql; userdel postgres
mkdir -p tree/usr tree/var/lib/pgsql/15/data /etc/rpm /etc/yum.repos.d /etc/dnf/vars /var/lib/rpm
mv /usr/lib/postgresql/15 tree/usr/pgsql-15; rm -rf tree/usr/pgsql-15/lib/{bitcode,llvmjit*}
rm -rf /lib/systemd/system{,-generators}/{postgresql,pg_}* /usr/bin/pg_* /etc/postgresql* /etc/*.d/*postgresql*
rm -r /var/lib/dpkg/status /usr/bin/dpkg-query /run/postgresql /usr/lib/tmpfiles.d/postgresql*
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros; echo 9 >/etc/dnf/vars/releasever
printf '[local]\nname=local\nbaseurl=file:///srv/rpms\ngpgcheck=0\n' >/etc/yum.repos.d/local.repo
systemctl daemon-reload
"""
_BUILD = r"""set -e
build() {
  { printf '%s\n' "Name: $1" "Version: $2" 'Release: 1' 'Summary: x' 'License: MIT' 'AutoReqProv: no'; cat; } >spec
  rpmbuild --quiet -bb -D '_rpmdir /srv/rpms' -D '_binary_payload w0.gzdio' -D '__os_install_post %nil' \
    -D '_build_id_links none' spec
}
{ printf '%s\n' 'Provides: /bin/sh' %description x %files
  { find /usr /var -xdev -type d -printf '%%ghost %%dir %p\n'; find /usr ! -type d -printf '%%ghost %p\n'; } |
    grep -Ev '[][{}*?\\]|/.*[ %]|/(hasys|doc|man|locale|i18n|zoneinfo|perl|python3[^/]*)/'
} | build filesystem 1
mkdir tree/usr/lib/tmpfiles.d; echo 'd /run/postgresql 0755 postgres postgres' >tree/usr/lib/tmpfiles.d/pgsql.conf
for version in 15.1 15.2; do build postgresql15-server $version <<'END'
%description
x
%install
cp -a /root/tree/. %{buildroot}
%pre
useradd -r -M -d /var/lib/pgsql postgres || :
%post
systemd-tmpfiles --create pgsql.conf
%files
/usr/pgsql-15
/usr/lib/tmpfiles.d/*
/usr/lib/systemd/system/*
%attr(700,postgres,postgres) /var/lib/pgsql
END
done
createrepo_c --quiet /srv/rpms
"""
"""Builds two versions of the server, and a package that stands for the base system by listing Debian's files."""


def test_standby_gets_the_same_package_and_a_cluster(servers: Servers) -> None:
    servers.boot("n1", "n2", software=["postgresql", "dnf", "rpm", "createrepo-c"])
    n1, n2 = servers["n1"], servers["n2"]
    for server in (n1, n2):
        server.run(_LEAVE_DEBIAN)
    servers.write("n1", f"tree/usr/lib/systemd/system/{LAYOUT.unit}", LAYOUT.unit_text())
    n1.run(f"{_BUILD} scp -qr /srv/rpms {ADDRESSES['n2']}:/srv")
    for server in (n1, n2):
        server.run("rpm --install --justdb /srv/rpms/*/filesystem-*")
    n1.run(f"dnf -y install postgresql15-server-15.1 && {AS_POSTGRES} {LAYOUT.bin_dir}/initdb -N -D {LAYOUT.data}")
    psql = f"{AS_POSTGRES} {LAYOUT.bin_dir}/psql -p 5433 -Atqc"
    n1.run(f"echo 'port = 5433' >>{LAYOUT.data}/postgresql.conf && systemctl enable --now {LAYOUT.unit}")
    n1.run(f"{psql} 'create table orders as select 1 as n'")
    servers.create_cluster(profile="wan")

    run_inline(servers, "n1", "hasys protect postgresql --address 192.0.2.120/24 --group db --yes")
    n2.run("rpm --query postgresql15-server-15.1")
    servers.wait_redundant("db")
    n1.power_off()
    servers.wait_success("n2", f"{psql} 'insert into orders values (2)'")
    assert n2.run(f"{psql} 'select n from orders order by n'").output.split() == ["1", "2"]
