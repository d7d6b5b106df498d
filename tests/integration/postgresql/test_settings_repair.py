"""Test the checks and repairs of settings that need no running server."""

from collections.abc import Iterator

import pytest
from anyio import to_thread

from hasys.model.errors import Refused
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.configuration import actions, repair, trial_start, validation
from tests.integration.postgresql.single_server import MARKS, SingleServer, single_server
from tests.support.messages import has_message

pytestmark = MARKS


@pytest.fixture
def node() -> Iterator[SingleServer]:
    with single_server() as server:
        server.replica.context.settings.write_persistent()
        yield server


def test_a_trial_start_finds_what_a_reload_accepts(node: SingleServer) -> None:
    settings = node.replica.context.settings
    cases = {
        "ssl_ciphers = 'TLS_AES_256_GCM_SHA384'": "cipher",
        "ssl_ecdh_curve = 'nonsense'": "curve|group",
        "ssl_max_protocol_version = 'TLSv1.1'": "protocol version",
        "ssl_ca_file = 'PG_VERSION'": "root certificate",
        "ssl = on": "server.crt",
        "max_connections = 2": "max_connections",
        f"shared_preload_libraries = '{node.data}/PG_VERSION'": "could not load",
        "local_preload_libraries = 'plpgsql'": "not installed",
        "logging_collector = on\nlog_directory = '/etc'": "log_directory",
    }
    if node.cluster.version >= trial_start.MEMORY_SIZE_VERSION:
        cases["shared_buffers = 7TB"] = "shared memory"
    for text, expected in cases.items():
        error = validation.find_settings_error(settings, text.splitlines())
        assert any(word in error for word in expected.split("|")), (text, error)
    assert not list(settings.runtime_file.parent.glob("trial-*"))


@pytest.mark.deep
def test_a_trial_start_accepts_what_the_real_server_accepts(node: SingleServer) -> None:
    settings = node.replica.context.settings
    for text in (
        "shared_preload_libraries = 'pg_stat_statements, pg_prewarm'\nlogging_collector = on",
        "wal_level = minimal\narchive_mode = on",
        "ssl = on\nssl_cert_file = 'hasys.crt'\nssl_key_file = 'hasys.key'",
    ):
        assert validation.find_settings_error(settings, text.splitlines()) == ""
    (node.data / "hasys.key").unlink()
    encrypted = ["ssl = on", "ssl_passphrase_command = 'false'"]
    assert validation.find_settings_error(settings, encrypted) == ""
    assert "cipher" in validation.find_settings_error(settings, [*encrypted, "ssl_ciphers = nonsense"])
    (node.data / "global/pg_control").write_text("damaged")
    assert validation.find_settings_error(settings, ["work_mem = 5MB"]) == ""


@pytest.mark.deep
async def test_a_failed_start_names_the_command_that_corrects_the_setting(
    node: SingleServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repair, "DIAGNOSIS_TIMEOUT_SECONDS", 100)
    context, auto = node.replica.context, node.data / "postgresql.auto.conf"
    auto.write_text("ssl_ciphers = 'nonsense'\nwork_mem = '5MB'\n")
    reason = await repair.explain_invalid_settings(context)
    assert has_message(reason, "postgresql_config.prevents_start")
    for name, error in (("work_mem", "cipher"), ("ssl_cifers", "not the name")):
        with pytest.raises(Refused, match=error):
            await actions.repair_settings(context, {name: None}, node_only=False)
    await actions.repair_settings(context, {"ssl_ciphers": None, "jit": None}, node_only=False)
    assert auto.read_text() == "work_mem = '5MB'\n"
    assert await repair.explain_invalid_settings(context) == ""


@pytest.mark.deep
async def test_a_value_that_postgresql_cannot_parse_can_be_reset(node: SingleServer) -> None:
    auto = node.data / "postgresql.auto.conf"
    auto.write_text("lc_time = 'xx_XX'\n")
    with pytest.raises(PermanentError, match="lc_time"):
        await to_thread.run_sync(node.discover_cluster)
    async with repair.without_settings(str(node.data), node.name, ["lc_time"]):
        await to_thread.run_sync(node.discover_cluster)
    assert "lc_time" in auto.read_text()
    await actions.repair_settings(node.replica.context, {"lc_time": None}, node_only=False)
    assert auto.read_text() == ""
