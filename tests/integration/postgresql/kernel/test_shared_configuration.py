"""Test that all servers follow the configuration of the primary, and that pending restarts can be applied."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import anyio
import pytest

from hasys.model.errors import Refused
from hasys.resources.postgresql.configuration import actions, monitor, sharing, validation
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.sql_session import QueryFailed
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.environment import SKIP_REASON, Environment, Node, create_environment
from tests.integration.postgresql.single_server import all_connections_taken
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [
    proves("K3"),
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]
RULE = "host all app 198.51.100.0/24 ldap ldapserver=ldap.example.com ldapbasedn=x ldapbindpasswd=very-secret"
NEVER = 3600.0


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(monitor, "POLL_SECONDS", 0.1)
    monkeypatch.setattr(monitor, "REPORT_SECONDS", 0.2)
    monkeypatch.setattr(sharing, "RETRY_SECONDS", 0.2)


def append(path: Path, *lines: str) -> None:
    with path.open("a") as file:
        file.write("".join(f"{line}\n" for line in lines))


def report(node: Node) -> pb.PostgreSQLConfig:
    return node.replica.details.merged().config


def quarantined(node: Node) -> dict[str, str]:
    entries = (entry.location / "files" for entry in node.quarantine.entries())
    return {str(file.relative_to(top)): file.read_text() for top in entries for file in top.rglob("*.conf")}


@asynccontextmanager
async def shared_pair(
    prepare: Callable[[Node, Node], object] = lambda first, second: None, *, plain: bool = False
) -> AsyncIterator[Environment]:
    async with create_environment(2, plain=plain) as env:
        env.spec.shared_config = True
        prepare(*env.nodes)
        await env.settle()
        await wait_until_shared(env)
        yield env


async def wait_until_shared(env: Environment) -> None:
    """Wait until every node reports the revision that the primary has after its next check."""
    await actions.reload(env.primary.replica.context, None)
    await env.wait_until(lambda: {report(node).revision for node in env.nodes} == {report(env.primary).revision} - {""})


async def wait_for_value(node: Node, name: str, value: str) -> None:
    with anyio.fail_after(60):
        while True:
            with suppress(QueryFailed):
                if await node.query_value("select current_setting($1)", name) == value:
                    return
            await anyio.sleep(0.05)


async def suspend_monitors(env: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave only the steps before a stop, a start and a promotion to share the configuration."""
    monkeypatch.setattr(monitor, "POLL_SECONDS", NEVER)
    primary, standby = env.primary, env.sync_standby
    await standby.start_standby()
    await primary.restart_agent()
    await env.wait_for_sync_standby(primary, standby)


async def rejoin(env: Environment, node: Node) -> None:
    await node.start_standby()
    await env.wait_for_sync_standby(env.primary, node)


@pytest.mark.parametrize("plain", [False, pytest.param(True, marks=pytest.mark.deep)])
async def test_the_primarys_configuration_is_adopted_and_survives_a_switchover(
    plain: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def prepare(first: Node, second: Node) -> None:
        (first.cluster.config.parent / "tuning").mkdir()
        append(first.cluster.config.parent / "tuning/memory.conf", "shared_buffers = 20MB")
        append(first.cluster.config, "timezone = 'Asia/Seoul'", "include_dir = 'tuning'")
        append(first.cluster.hba, RULE.replace(" ldap ", " reject #"))
        append(first.cluster.ident, "staff ann app")
        append(second.cluster.config, "work_mem = 1MB")

    async with shared_pair(prepare, plain=plain) as env:
        first, second = env.nodes
        names = ("timezone", "shared_buffers", "work_mem", "listen_addresses")
        values = [await second.query_value(f"show {name}") for name in names]
        assert values == ["Asia/Seoul", "20MB", "4MB", second.host]
        assert not report(second).pending_restart
        assert "very-secret" in second.cluster.hba.read_text()
        assert "staff ann app" in second.cluster.ident.read_text()
        assert "work_mem = 1MB" in quarantined(second)["postgresql.conf"]
        assert "very-secret" not in str(await second.query("select setconfig from pg_db_role_setting"))

        await suspend_monitors(env, monkeypatch)
        await first.query("alter system set work_mem = '64MB'")
        await first.stop()
        await env.promote(second)
        assert await second.query_value("show work_mem") == "64MB"
        await rejoin(env, first)
        assert await first.query_value("show work_mem") == "64MB"
        assert first.quarantine.entries() == []


@pytest.mark.deep
async def test_a_change_that_a_failed_primary_could_not_publish_is_quarantined(monkeypatch: pytest.MonkeyPatch) -> None:
    async with shared_pair() as env:
        first, second = env.nodes
        await first.query("alter system set work_mem = '8MB'")
        await wait_for_value(second, "work_mem", "8MB")
        await suspend_monitors(env, monkeypatch)
        await first.query("alter system set work_mem = '9MB'")
        await first.power_off()
        await env.promote(second)
        assert await second.query_value("show work_mem") == "8MB"
        await rejoin(env, first)
        assert await first.query_value("show work_mem") == "8MB"
        assert "9MB" in quarantined(first)["postgresql.auto.conf"]


@pytest.mark.deep
async def test_an_outdated_standby_that_is_promoted_does_not_silently_erase_newer_settings() -> None:
    async with shared_pair() as env:
        first, second = env.nodes
        await second.power_off()
        append(first.cluster.hba, "host all intruder all reject")
        await actions.reload(first.replica.context, None)
        await first.power_off()
        await second.start_standby()  # The store has not dropped it yet, because no commit had to wait.
        await env.promote(second)
        await rejoin(env, first)
        await wait_until_shared(env)
        assert "intruder" not in first.cluster.hba.read_text()
        assert "intruder" in quarantined(first)["pg_hba.conf"]


@pytest.mark.deep
async def test_a_file_with_an_error_is_not_shared_but_the_others_are() -> None:
    async with shared_pair() as env:
        first, second = env.nodes
        config, hba = first.cluster.config.read_text(), first.cluster.hba.read_text()
        append(first.cluster.config, "work_mem = 'plenty'")
        append(first.cluster.ident, "staff ann app")
        await env.wait_until(lambda: "staff ann" in second.cluster.ident.read_text())
        append(first.cluster.hba, "host all all 198.51.100.0/24 very-secret")
        await env.wait_until(lambda: "work_mem" in report(first).error and "pg_hba.conf" in report(first).error)
        assert "very-secret" not in report(first).error
        await first.query("alter system set timezone = 'Asia/Seoul'")
        await wait_for_value(second, "timezone", "Asia/Seoul")
        assert "plenty" not in second.cluster.config.read_text()
        assert "very-secret" not in second.cluster.hba.read_text()
        with pytest.raises(Refused, match="work_mem"):
            await actions.restart(first.replica.context, None, wait_for_limits=False)
        first.cluster.config.write_text(f"work_mem = 6MB\n{config}")
        first.cluster.hba.write_text(hba)
        await wait_for_value(second, "work_mem", "6MB")
        await env.wait_until(lambda: not report(first).error)


@pytest.mark.deep
async def test_an_edit_on_a_standby_is_reported_and_then_quarantined(monkeypatch: pytest.MonkeyPatch) -> None:
    async with shared_pair() as env:
        second = env.sync_standby
        added = second.cluster.config.parent / "conf.d/zzz.conf"
        append(added, "work_mem = 5MB")
        await env.wait_until(lambda: "edited on this standby" in report(second).error)
        assert added.exists()
        monkeypatch.setattr(sharing, "EDIT_GRACE_SECONDS", 0)
        await env.wait_until(lambda: not added.exists() and not report(second).error)
        assert quarantined(second) == {"conf.d/zzz.conf": "work_mem = 5MB\n"}


@pytest.mark.deep
async def test_a_node_override_beats_alter_system_without_erasing_it_for_the_others() -> None:
    async with shared_pair() as env:
        first, second = env.nodes
        await actions.change_settings(second.replica.context, {"work_mem": "2MB"}, node_only=True)
        await actions.change_settings(first.replica.context, {"work_mem": "64MB"}, node_only=False)
        await actions.reload(second.replica.context, second.primary_peer())
        await first.stop()
        await env.promote(second)
        await rejoin(env, first)
        await second.query("alter system set timezone = 'Asia/Seoul'")
        await wait_for_value(first, "timezone", "Asia/Seoul")
        assert [await node.query_value("show work_mem") for node in env.nodes] == ["64MB", "2MB"]
        await actions.change_settings(second.replica.context, {"work_mem": None}, node_only=True)
        await wait_until_shared(env)
        await wait_for_value(second, "work_mem", "64MB")
        assert await first.query_value("show work_mem") == "64MB"
        assert [node.quarantine.entries() for node in env.nodes] == [[], []]


@pytest.mark.deep
async def test_a_standby_that_lacks_a_library_keeps_its_files_and_does_not_publish_them() -> None:
    """The library is named relative to the data directory, so that only one of the nodes has it."""
    async with shared_pair() as env:
        first, second = env.nodes
        (first.data / "audit.so").touch()
        append(first.cluster.config, "work_mem = 6MB", "shared_preload_libraries = './audit'")
        await env.wait_until(lambda: "audit" in report(second).error)
        assert [reason for reason, _ in second.events].count("SettingsRefused") == 1
        revision = report(first).revision
        await first.stop()
        await env.promote(second)
        await actions.reload(second.replica.context, None)
        assert "audit" in report(second).error
        (second.data / "audit.so").touch()
        await wait_for_value(second, "work_mem", "6MB")
        await env.wait_until(lambda: (report(second).revision, report(second).error) == (revision, ""))
        assert second.events.count(("ProblemResolved", "SettingsRefused")) == 1


@pytest.mark.deep
async def test_the_configuration_is_published_again_after_the_hasys_role_lost_it() -> None:
    async with shared_pair() as env:
        first, second = env.nodes
        await first.query("alter role hasys in database template0 reset all")
        await first.query("alter system set work_mem = '8MB'")
        await wait_for_value(second, "work_mem", "8MB")
        assert second.quarantine.entries() == []


@pytest.mark.deep
@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"work_mem": "5MB", "shared_buffers": "much"}, "shared_buffers"),
        ({"work_memo": "5MB"}, "work_memo"),
        ({"work_memo": None}, "not the name"),
        ({"shared_preload_libraries": "pg_stat_statements, nonexistent"}, "nonexistent"),
        ({"shared_preload_libraries": '"pg_prewarm,pg_stat_statements"'}, "not installed"),
        ({"ssl_ciphers": "TLS_AES_256_GCM_SHA384"}, "cipher"),
        ({"fsync": "off"}, "power loss"),
        ({"port": "5433"}, "stop the group"),
        ({"ssl_cert_file": "x"}, "--node"),
        ({"include": "/etc/passwd"}, "not the name"),
    ],
)
async def test_a_rejected_change_changes_nothing(env: Environment, changes: dict[str, str], error: str) -> None:
    auto = env.primary.data / "postgresql.auto.conf"
    before = auto.read_text()
    with pytest.raises(Refused, match=error):
        await actions.change_settings(env.primary.replica.context, changes, node_only=False)
    assert auto.read_text() == before


@pytest.mark.deep
async def test_a_file_that_the_server_cannot_read_is_not_published(tmp_path: Path) -> None:
    async with shared_pair() as env:
        first, second = env.nodes
        secret = tmp_path / "secret"
        secret.write_text("# only for root\n")
        secret.chmod(0o600)
        (first.cluster.config.parent / "conf.d/link.conf").symlink_to(secret)
        await env.wait_until(lambda: "link.conf" in report(first).error)
        assert not (second.cluster.config.parent / "conf.d/link.conf").exists()


@pytest.mark.deep
async def test_a_value_that_prevents_the_start_of_a_standby_is_corrected_on_the_primary(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The value stands for an error that a trial start misses."""
    monkeypatch.setattr(validation, "find_start_error", lambda settings, lines: "")
    async with shared_pair() as env:
        first, second = env.nodes
        await actions.change_settings(first.replica.context, {"superuser_reserved_connections": "99"}, node_only=False)
        with pytest.raises(Refused, match="superuser_reserved_connections"):
            await actions.restart(second.replica.context, second.primary_peer(), wait_for_limits=False)
        assert first.state is ReplicaState.PRIMARY
        await actions.change_settings(first.replica.context, {"superuser_reserved_connections": None}, node_only=False)
        await rejoin(env, second)
        await wait_for_value(second, "superuser_reserved_connections", "3")


@pytest.mark.deep
async def test_no_restart_is_pending_after_a_change_was_undone_or_for_a_path_that_is_not_normalized() -> None:
    def prepare(first: Node, second: Node) -> None:
        append(first.cluster.config, f"data_directory = '{first.data}/'")

    async with shared_pair(prepare) as env:
        context = env.primary.replica.context
        await actions.change_settings(context, {"max_files_per_process": "900"}, node_only=False)
        assert (await actions.reload(context, None)).names == ("max_files_per_process",)
        await actions.change_settings(context, {"max_files_per_process": None}, node_only=False)
        assert (await actions.reload(context, None)).names == ()


@pytest.mark.deep
async def test_a_limit_that_is_reset_to_its_default_applies_although_a_failover_came_before_the_restart() -> None:
    """The new primary runs with the former limit on its command line, where PostgreSQL shows no pending restart."""
    async with shared_pair() as env:
        first, second = env.nodes
        first.cluster.config.write_text(first.cluster.config.read_text().replace("max_prepared_transactions = 4", ""))
        await wait_until_shared(env)
        await actions.restart(second.replica.context, second.primary_peer(), wait_for_limits=False)
        await env.wait_for_sync_standby(first, second)
        await first.power_off()
        await env.promote(second)
        await rejoin(env, first)
        assert (await actions.reload(second.replica.context, None)).lowered == ("max_prepared_transactions",)
        await actions.restart(second.replica.context, None, wait_for_limits=False)
        await actions.restart(first.replica.context, first.primary_peer(), wait_for_limits=True)
        assert [await node.query_value("show max_prepared_transactions") for node in env.nodes] == ["0", "0"]
        await env.wait_until(lambda: not any(report(node).pending_restart for node in env.nodes))


@pytest.mark.deep
@pytest.mark.parametrize("by_hand", [False, True])
async def test_a_repair_while_no_server_starts_survives_the_promotion_of_the_standby(
    by_hand: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The value stands for an error that a trial start misses."""
    monkeypatch.setattr(validation, "find_start_error", lambda settings, lines: "")
    async with shared_pair() as env:
        first, second = env.nodes
        await actions.change_settings(first.replica.context, {"ssl_ciphers": "nonsense"}, node_only=False)
        await wait_until_shared(env)
        await first.power_off()
        await second.power_off()
        if by_hand:
            await second.start_standby()
            await env.wait_until(lambda: second.state is ReplicaState.BROKEN)
            (second.data / "postgresql.auto.conf").write_text("")
        else:
            await actions.repair_settings(second.replica.context, {"ssl_ciphers": None}, node_only=False)
        await second.power_off()
        await env.promote(second)
        await actions.reload(second.replica.context, None)
        await rejoin(env, first)
        for node in env.nodes:
            assert "ssl_ciphers" not in (node.data / "postgresql.auto.conf").read_text()


@pytest.mark.deep
async def test_a_former_primary_rejoins_and_settings_change_while_connections_are_exhausted() -> None:
    async with shared_pair() as env:
        first, second = env.nodes
        await first.power_off()
        await env.promote(second)
        async with all_connections_taken(second.cluster):
            await actions.change_settings(second.replica.context, {"work_mem": "7MB"}, node_only=False)
            await first.start_standby()
            await env.wait_until(lambda: first.state is ReplicaState.IN_SYNC)
            await wait_for_value(first, "work_mem", "7MB")


@pytest.mark.deep
async def test_a_new_agent_keeps_a_full_primary_and_releases_its_commits_when_the_standby_fails() -> None:
    async with shared_pair() as env:
        first, second = env.nodes
        async with first.connect() as client:
            await first.detach()
            first.replica.context.server.disconnect()
            async with all_connections_taken(first.cluster):
                await first.restart_agent()
                await env.wait_until(lambda: has_message(first.replica.status.message, "postgresql.query_failed"))
                assert first.state is ReplicaState.PRIMARY
                await client.execute("create table kept ()", timeout=60)
                await second.power_off()
                await client.execute("drop table kept", timeout=60)
        await second.start_standby()
        await env.wait_for_sync_standby(first, second)
        assert not first.exits


@pytest.mark.deep
async def test_each_server_has_the_variables_of_its_own_environment_file() -> None:
    def prepare(*nodes: Node) -> None:
        for node in nodes:
            append(node.cluster.config.with_name("environment"), f"ARCHIVE_TO = '/{node.name}'", "PGPASSWORD = other")

    async with shared_pair(prepare) as env:
        for node in env.nodes:
            file = node.directory / "seen"
            await node.query(f"copy (select) to program 'cat; echo $ARCHIVE_TO $(cat /proc/$$/oom_score_adj) >{file}'")
            assert file.read_text() == f"/{node.name} 0\n"
