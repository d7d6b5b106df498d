"""Follow the guide to configuring a replicated PostgreSQL, on servers with real systemd."""

import pytest

from tests.e2e.manual.expectations import expect_phrases, run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

ETC = "/etc/postgresql/15/main"
PSQL = "cd / && runuser -u postgres -- psql -At -v ON_ERROR_STOP=1 -c"
STARTED = "select pg_postmaster_start_time()"


def _query(servers: Servers, name: str, sql: str) -> str:
    return servers[name].run(f'{PSQL} "{sql}"').output.strip()


def _show(servers: Servers, setting: str) -> list[str]:
    return [_query(servers, name, f"show {setting}") for name in ("n1", "n2")]


@pytest.mark.page(
    "guides/postgresql.md",
    "Change a PostgreSQL parameter",
    "Edit pg_hba.conf or postgresql.conf",
    "Apply a change that needs a restart",
)
@pytest.mark.page("reference/postgresql-settings.md")
def test_postgresql_configuration(servers: Servers, pages: Reader) -> None:
    servers.boot("n1", "n2", software=["postgresql"])
    servers.create_cluster()
    n1, n2 = servers["n1"], servers["n2"]
    servers.write("n1", f"{ETC}/conf.d/shop.conf", "timezone = 'Asia/Seoul'\nlisten_addresses = '*'\n")
    _query(servers, "n1", "create table orders as select 'keyboard' as item")
    run_inline(servers, "n1", "hasys protect postgresql --group db --address 192.0.2.120 --yes")
    servers.wait_redundant("db")
    assert _show(servers, "timezone") == ["Asia/Seoul"] * 2

    pages.run_through("config reset")
    assert _show(servers, "work_mem") + _show(servers, "log_min_duration_statement") == ["64MB", "64MB", "-1", "-1"]
    assert "nothing was changed" in run_inline(servers, "n2", "hasys postgresql config set db work_mem=lots", status=1)
    pages.run_through("postgresql reload")
    n2.run(f"grep 198.51.100.0/24 {ETC}/pg_hba.conf")

    pages.run_through("max_connections=80")
    servers.wait_success("n2", "hasys postgresql status | grep 'Pending restart on n1, n2'")
    run_inline(servers, "n2", "hasys status")
    run_inline(servers, "n2", "LANG=ko_KR.UTF-8 hasys postgresql config show db")
    pages.run_through("postgresql restart", answers="y\n")
    assert _show(servers, "max_connections") + _show(servers, "shared_buffers") == ["80", "80", "160MB", "160MB"]

    pages.run_through("config show")
    assert _show(servers, "work_mem") == ["64MB", "8MB"]
    assert "pg_rewind" in run_inline(servers, "n1", "hasys postgresql config show db --overrides")
    _query(servers, "n1", "alter system set synchronous_commit = off")
    pages.run_through("systemctl reload")
    assert _query(servers, "n1", "show synchronous_commit") == "off"
    expect_phrases(pages, servers.wait_success("n1", "hasys status | grep 'Warning on n1, n2'"), "synchronous_commit")
    _check_systemctl(servers, pages)

    run_inline(servers, "n1", "hasys postgresql config share db --disable")
    assert "own configuration" in run_inline(servers, "n1", "hasys postgresql config set db work_mem=1MB", status=1)
    servers.wait_success("n1", "hasys status | grep 'ALTER SYSTEM'")
    servers.wait_success("n2", "test ! -e /var/lib/postgresql/15/main.hasys-config")
    n2.run(f"echo 'host all all all reject' >>{ETC}/pg_hba.conf")
    pages.run_through("config share", answers="y\n")
    servers.wait_success("n2", "hasys data quarantine list | grep pg_hba.conf")
    servers.wait_success("n1", "hasys doctor diff db | grep 'no differences'")
    servers.wait_redundant("db")

    run_inline(servers, "n1", "hasys unprotect db --yes")
    n1.run("! systemctl cat postgresql postgresql@15-main | grep hasys")
    assert _query(servers, "n1", "select item from orders") == "keyboard"


def _check_systemctl(servers: Servers, page: Reader) -> None:
    """Only a restart restarts the server, and one that cannot be done fails."""
    n1, started = servers["n1"], _query(servers, "n1", STARTED)
    n1.run("systemctl stop postgresql && systemctl start postgresql")
    n1.run("! systemctl restart postgresql@15-main")
    servers.write("n1", f"{ETC}/conf.d/typo.conf", "work_memo = 1MB\n")
    n1.run("! systemctl restart postgresql")
    servers.wait_success("n1", "journalctl -u postgresql | grep work_memo")
    assert _query(servers, "n1", STARTED) == started
    n1.run(f"rm {ETC}/conf.d/typo.conf")
    page.run_through("systemctl restart")
    assert _query(servers, "n1", STARTED) != started
