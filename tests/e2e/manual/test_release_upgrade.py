"""Follow the guide that upgrades the README's two servers from Debian 12 to Debian 13, while a client keeps a ledger.

MariaDB stays protected. A site with PHP cannot, and takes the other way that the guide describes.
"""

import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from hasys.lab.shell import until
from tests.e2e.install.bare_machine import BareMachine
from tests.e2e.manual import next_release, terminal
from tests.e2e.manual.administration import run
from tests.e2e.manual.pair import NODES, SHOP_SOFTWARE, create_pair
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

UPGRADE_SECONDS = 1200
WRITE_INTERVAL_SECONDS = 0.5
DIRECTORIES = ("/etc/mysql", "/var/lib/mysql", "/etc/nginx", "/etc/php", "/var/lib/php", "/var/www")
CREATE_SERVICES = r"""
set -e
printf '[mysqld]\nbind-address = 0.0.0.0\nskip-name-resolve\n' >/etc/mysql/mariadb.conf.d/60-crm.cnf
cat >/etc/nginx/sites-available/default <<'END'
server {
    listen 80 default_server;
    root /var/www/html;
    index index.php;
    location ~ \.php$ { include snippets/fastcgi-php.conf; fastcgi_pass unix:/run/php/php8.2-fpm.sock; }
}
END
echo '<?php echo gethostname(), " has PHP ", PHP_VERSION;' >/var/www/html/index.php
systemctl restart mariadb nginx
mariadb -e "create database d; create table d.t (n int primary key); grant all on d.* to w@'%' identified by 'example'"
"""
SITE = "http://192.0.2.101/"
PROTECT_SITE = "hasys protect nginx php{}-fpm --skip mariadb.service --group site --address 192.0.2.101 --yes"
ADAPT_SITE = "sed -i s/php8.2/php8.4/ /etc/nginx/sites-available/default && systemctl restart nginx"


class Ledger:
    """A client that inserts consecutive numbers through the virtual IP, and remembers which were acknowledged."""

    def __init__(self, client: BareMachine) -> None:
        self._client = client
        self._acknowledged: set[int] = set()
        self._attempts = 0

    def query(self, statement: str) -> str | None:
        """Return the result, or None if the statement has failed."""
        command = f"timeout 30 mariadb -h 192.0.2.100 -u w -pexample --connect-timeout=5 d -NBe '{statement}'"
        result = self._client.run(command, check=False)
        return None if result.status else result.output

    def write(self) -> bool:
        self._attempts += 1
        if self.query(f"insert into t values ({self._attempts})") is None:
            return False
        self._acknowledged.add(self._attempts)
        return True

    def assert_complete(self, server: str, version: str) -> None:
        """Wait for the database, and check who serves it and that it has every acknowledged row."""
        until(self.write, WAIT_SECONDS, "the database to accept a row", every=WRITE_INTERVAL_SECONDS)
        assert (self.query("select @@hostname, version()") or "").startswith(f"{server}\t{version}.")
        assert not self._acknowledged - set(map(int, (self.query("select n from t") or "").split()))
        print(f"{server} has all {len(self._acknowledged)} acknowledged rows of {self._attempts}", flush=True)

    @contextmanager
    def keep_writing(self) -> Iterator[list[bool]]:
        """Write in the background, and yield the outcomes."""
        done, outcomes = threading.Event(), list[bool]()

        def repeat() -> None:
            while not done.wait(WRITE_INTERVAL_SECONDS):
                outcomes.append(self.write())

        with ThreadPoolExecutor() as pool:
            writes = pool.submit(repeat)
            try:
                yield outcomes
            finally:
                done.set()
            writes.result()


def create_groups(servers: Servers) -> Ledger:
    # The upgrade of one machine takes CPU time and disk time from the other.
    create_pair(servers, SHOP_SOFTWARE, DIRECTORIES, profile="wan")
    servers.boot("n3", software=["mariadb-client"], installed=False)
    servers["n1"].run(CREATE_SERVICES)
    servers["n1"].run("apt-mark hold mariadb-server")
    run(servers, "n1", "hasys protect mariadb --group crm --address 192.0.2.100 --yes")
    run(servers, "n1", PROTECT_SITE.format("8.2"))
    for name in NODES:
        next_release.offer(servers[name])
    servers.wait_redundant("crm")
    servers.wait_success("n2", "apt-mark showhold | grep mariadb-server")
    return Ledger(servers["n3"])


@pytest.mark.timeout(3600)
@pytest.mark.page("guides/maintenance.md", "Upgrade the distribution to its next release")
def test_database_serves_during_the_upgrade(servers: Servers, page: Reader, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(terminal, "TIMEOUT_SECONDS", UPGRADE_SECONDS)
    ledger = create_groups(servers)
    run(servers, "n1", "hasys unprotect site --yes")

    with ledger.keep_writing() as outcomes:
        page.run_through("apt-mark unhold")
        servers.wait_success("n2", 'test -z "$(apt-mark showhold)"')
        output = page.run_through("n2# apt update")
        assert "Traceback" not in output
        (page.values["DIRECTORY"],) = re.findall(r"They are in (\S+);", output)
        page.run_through("scp")
        servers.wait_success("n1", "test $(hasys data status | grep -c InSync) = 2")
    assert set(outcomes) == {True}
    ledger.assert_complete("n1", "10.11")

    with ledger.keep_writing():
        page.run_through("n1# hasys maintenance on", answers="y")
    ledger.assert_complete("n2", "11.8")
    servers.wait_success("n2", "grep ^11.8 /var/lib/mysql/mariadb_upgrade_info")

    with ledger.keep_writing() as outcomes:
        assert "Traceback" not in page.run_through("n1# apt update")
        page.run_rest()
        servers.wait_redundant("crm")
    assert set(outcomes) == {True}

    for name in NODES:  # The release notes advise removing what the new release no longer has.
        run(servers, name, "apt-get -y purge python3.11-minimal libpython3.11-minimal")
        assert "/usr/lib/hasys/versions/" in run(servers, name, "hasys version")
    servers["n1"].run(ADAPT_SITE)
    run(servers, "n1", PROTECT_SITE.format("8.4"))
    servers.wait_redundant("site")
    servers.wait_page(SITE, "n1 has PHP 8.4")

    servers.wait_redundant("crm")
    with ledger.keep_writing():
        servers["n2"].power_off()
    ledger.assert_complete("n1", "11.8")
