"""Protect and upgrade services from RPM packages, which the real dnf installs on the Standby."""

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
_REMOVE_POSTGRESQL = r"""set -e
pg_dropcluster --stop 15 main; systemctl disable --now postgresql; userdel postgres
mkdir -p tree/usr tree/var/lib/pgsql/15/data
mv /usr/lib/postgresql/15 tree/usr/pgsql-15; rm -rf tree/usr/pgsql-15/lib/{bitcode,llvmjit*}
rm -rf /lib/systemd/system{,-generators}/{postgresql,pg_}* /usr/bin/pg_* /etc/postgresql* /etc/*.d/*postgresql*
rm -r /run/postgresql /usr/lib/tmpfiles.d/postgresql*
"""
_LEAVE_DEBIAN = r"""set -e
mkdir -p /etc/rpm /etc/yum.repos.d /etc/dnf/vars /var/lib/rpm
rm /var/lib/dpkg/status /usr/bin/dpkg-query
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros; echo 9 >/etc/dnf/vars/releasever
printf '[local]\nname=local\nbaseurl=file:///srv/rpms\ngpgcheck=0\n' >/etc/yum.repos.d/local.repo
systemctl daemon-reload
"""
_BUILD_BASE = r"""set -e
build() {
  { printf '%s\n' "Name: $1" "Version: $2" 'Release: 1' 'Summary: x' 'License: MIT' 'AutoReqProv: no'; cat; } >spec
  rpmbuild --quiet -bb -D '_rpmdir /srv/rpms' -D '_binary_payload w0.gzdio' -D '__os_install_post %nil' \
    -D '_build_id_links none' spec
}
{ printf '%s\n' 'Provides: /bin/sh' %description x %files
  { find /usr /var -xdev -type d -printf '%%ghost %%dir %p\n'; find /usr ! -type d -printf '%%ghost %p\n'; } |
    grep -Ev '[][{}*?\\]|/.*[ %]|/(hasys|doc|man|locale|i18n|zoneinfo|perl|python3[^/]*)/'
} | build filesystem 1
"""
"""Builds a package that stands for the base system by listing Debian's files."""
_BUILD_POSTGRESQL = r"""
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
_BUILD_LEDGER = r"""
mkdir -p tree/usr/lib/systemd/system tree/var/lib/ledger
printf '%s\n' '[Service]' 'StateDirectory=ledger' 'ExecStart=/bin/sleep infinity' '[Install]' \
  'WantedBy=multi-user.target' >tree/usr/lib/systemd/system/ledger.service
for version in 1 2 3 4; do build ledger $version <<'END'
%description
x
%install
cp -a /root/tree/. %{buildroot}
%post
echo %{version} >>/var/lib/ledger/migrations
[ $1 = 1 ] || systemctl try-restart ledger
%files
/usr/lib/systemd/system/*
%dir /var/lib/ledger
END
done
createrepo_c --quiet /srv/rpms
"""


def test_standby_gets_the_same_package_and_a_cluster(servers: Servers) -> None:
    servers.boot("n1", "n2", software=["postgresql", "dnf", "rpm", "createrepo-c"])
    n1, n2 = servers["n1"], servers["n2"]
    for server in (n1, n2):
        server.run(_REMOVE_POSTGRESQL + _LEAVE_DEBIAN)
    servers.write("n1", f"tree/usr/lib/systemd/system/{LAYOUT.unit}", LAYOUT.unit_text())
    n1.run(f"{_BUILD_BASE}{_BUILD_POSTGRESQL} scp -qr /srv/rpms {ADDRESSES['n2']}:/srv")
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


def test_each_scriptlet_migrates_the_data_once(servers: Servers) -> None:
    software = ["dnf", "dnf-plugins-core", "rpm", "createrepo-c"]
    servers.boot("n1", "n2", software=software, native_directories=["/var/lib/ledger"])
    n1, n2 = servers["n1"], servers["n2"]
    for server in (n1, n2):
        server.run(f"{_LEAVE_DEBIAN} rm /usr/lib/python3/dist-packages/dnf-plugins/local.py")
    n1.run(f"{_BUILD_BASE}{_BUILD_LEDGER} scp -qr /srv/rpms {ADDRESSES['n2']}:/srv")
    for server in (n1, n2):
        server.run("rpm --install --justdb /srv/rpms/*/filesystem-* && dnf -y install ledger-1-1")
    n1.run("systemctl enable --now ledger")
    servers.create_cluster(profile="wan")
    n1.run("hasys protect ledger --address 192.0.2.120/24 --group app --proof none --yes")
    servers.wait_redundant("app")
    show = "systemctl -q is-active ledger && rpm -q --qf '%{VERSION}: ' ledger && xargs </var/lib/ledger/migrations"

    n1.run("dnf versionlock add ledger")
    servers.wait_success("n2", "dnf versionlock list | grep ledger-0:1-1")
    n1.run("dnf versionlock delete ledger")
    servers.wait_success("n2", "! grep ledger /etc/dnf/plugins/versionlock.list")

    n2.run("dnf -y upgrade ledger-2-1")
    assert n1.run(show).output.strip() == "1: 1"
    n1.run("hasys switchover app --to n2 --timeout 2m")
    assert n2.run(show).output.strip() == "2: 1 2"

    n2.run("dnf -y upgrade ledger-3-1 && sync /var/lib/ledger/migrations")
    n2.power_off()
    assert servers.wait_success("n1", show).strip() == "3: 1 2 3"


def test_standby_installs_the_file_that_no_repository_has(servers: Servers) -> None:
    software = ["dnf", "dnf-plugins-core", "rpm", "createrepo-c"]
    servers.boot("n1", "n2", software=software, native_directories=["/var/lib/ledger"])
    n1, n2 = servers["n1"], servers["n2"]
    for server in (n1, n2):
        server.run(f"{_LEAVE_DEBIAN} rm /usr/lib/python3/dist-packages/dnf-plugins/local.py")
    n1.run(f"{_BUILD_BASE}{_BUILD_LEDGER} mv /srv/rpms/*/ledger-[234]-* .; createrepo_c --quiet /srv/rpms")
    n1.run(f"scp -qr /srv/rpms {ADDRESSES['n2']}:/srv")
    for server in (n1, n2):
        server.run("rpm --install --justdb /srv/rpms/*/filesystem-* && dnf -y install ledger-1-1")
    n1.run("systemctl enable --now ledger")
    servers.create_cluster(profile="wan")
    n1.run("hasys protect ledger --address 192.0.2.120/24 --group app --proof none --yes")
    servers.wait_redundant("app")
    show = "systemctl -q is-active ledger && rpm -q --qf '%{VERSION}: ' ledger && xargs </var/lib/ledger/migrations"

    n1.run("dnf -y upgrade ./ledger-2-* && rm ledger-2-*")
    servers.wait_success("n1", "hasys events | grep 'ReleaseCopied.*ledger 2-1'")
    n1.run("hasys doctor diff app --fix --yes")
    n2.run("rpm --query ledger-2-1")
    servers.wait_redundant("app")

    n1.run("rpm --upgrade ledger-3-*")  # There is no hook, so the administrator must bring the file.
    servers.wait_success("n1", "hasys status app | grep -i 'not redundant'")
    servers.wait_success("n1", "hasys doctor diff app --fix --yes 2>&1 | grep -F 'dnf install ./FILE.rpm'")
    n1.run(f"scp -q ledger-3-* {ADDRESSES['n2']}:")
    n2.run("dnf -y install ./ledger-3-*")
    servers.wait_redundant("app")

    n1.run("dnf -y upgrade ./ledger-4-* && rm ledger-4-* && sync /var/lib/ledger/migrations")
    servers.wait_success("n1", "hasys events | grep 'ReleaseCopied.*ledger 4-1'")
    n1.power_off()
    assert servers.wait_success("n2", show).strip() == "4: 1 2 3 4"
