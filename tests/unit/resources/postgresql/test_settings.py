"""Tests that hasys's PostgreSQL settings override the user's files, and that uninstalling removes them."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.required_settings import RequiredSetting
from hasys.resources.postgresql.settings import ManagedConfig

DEBIAN_CONFIG = "port = 5432\ninclude_dir = 'conf.d'\t# as Debian has it\n#include = ''\n"


@pytest.fixture
def settings(tmp_path: Path) -> ManagedConfig:
    (tmp_path / "main").mkdir()
    (tmp_path / "postgresql.conf").write_text(DEBIAN_CONFIG)
    cluster = SimpleNamespace(
        name="15/main", data=tmp_path / "main", config=tmp_path / "postgresql.conf", hba=tmp_path / "pg_hba.conf",
        ident=tmp_path / "pg_ident.conf", is_debian_layout=True, user=tmp_path.owner(), port=5432,
        listen_addresses="*", ssl=True, wal_level="replica", max_wal_senders=10, version=15, units=(),
    )  # fmt: skip
    return ManagedConfig(cluster, tmp_path / "run/db.conf")


def test_settings_that_a_start_removes_from_auto_conf_are_remembered_for_an_event(settings):
    (settings.cluster.data / "postgresql.auto.conf").write_text("fsync = 'off'\nwork_mem = '8MB'\n")
    settings.write_persistent()
    assert settings.unreported_resets == {"fsync"}


def test_default_debian_config_is_not_modified(settings):
    settings.write_persistent()
    assert settings.cluster.config.read_text() == DEBIAN_CONFIG


@pytest.mark.parametrize(
    "text",
    [DEBIAN_CONFIG + "synchronous_standby_names = '*'\n", "port = 5432\n", "include_dir = 'conf.d'\nfsync = off"],
)
def test_include_is_appended_when_config_would_override_hasys_settings(settings, text):
    settings.cluster.config.write_text(text)
    settings.write_persistent()
    *user_lines, last = settings.cluster.config.read_text().splitlines()
    assert user_lines == text.splitlines()
    assert last.startswith("include_if_exists = 'conf.d/zz-hasys.conf'")
    assert not settings.ensure_included_last(), "once is enough"
    settings.uninstall()
    assert settings.cluster.config.read_text().splitlines() == text.splitlines()


@pytest.mark.parametrize(
    ("level", "senders", "expected"),
    [
        ("minimal", 0, ["max_wal_senders = '10'", "wal_level = 'replica'"]),
        ("logical", 1, ["max_wal_senders = '10'"]),
        ("logical", 5, []),
    ],
)
def test_settings_too_low_for_replication_are_raised(settings, level, senders, expected):
    """The settings must also stay at the next start, when PostgreSQL reports the values that hasys wrote."""
    settings.cluster.wal_level, settings.cluster.max_wal_senders = level, senders
    for _ in range(2):
        settings.write_persistent()
        lines = settings.persistent_file.read_text().splitlines()
        assert sorted(line for line in lines if line.startswith(("wal_level", "max_wal_senders"))) == expected
        if expected:
            settings.cluster.wal_level, settings.cluster.max_wal_senders = (
                "replica" if level == "minimal" else level,
                10,
            )


def test_replication_password_appears_in_no_setting(settings):
    """PostgreSQL logs every changed setting."""
    settings.write_standby_settings(primary_conninfo=settings.primary_conninfo("192.0.2.1", "n2", "secret"))
    assert "secret" not in settings.read_runtime_file()
    (passfile,) = (file for file in settings.runtime_file.parent.iterdir() if "secret" in file.read_text())
    assert passfile.stat().st_mode & 0o777 == 0o600
    settings.uninstall()
    assert not passfile.exists()


def test_comments_in_other_encoding_are_preserved(settings):
    korean = "# 데이터베이스\nfsync = off\n".encode("euc-kr")
    for file in (settings.cluster.config, settings.cluster.hba, settings.cluster.ident):
        file.write_bytes(korean)
    settings.write_persistent()
    settings.write_access_rules(["192.0.2.2"])
    settings.uninstall()
    for file in (settings.cluster.config, settings.cluster.hba, settings.cluster.ident):
        assert file.read_bytes() == korean


def test_later_file_in_conf_d_does_not_override_hasys_settings(settings):
    """Debian's ``conf.d`` directory is read in file name order."""
    settings.persistent_file.parent.mkdir()
    (settings.persistent_file.parent / "zzz-own.conf").write_text("full_page_writes = off\n")
    settings.write_persistent()
    assert "zz-hasys.conf" in settings.cluster.config.read_text().splitlines()[-1]


def test_user_rules_are_kept_when_end_marker_was_removed(settings):
    settings.cluster.hba.write_text("local all postgres peer\n")
    settings.write_access_rules([])
    text = settings.cluster.hba.read_text()
    settings.cluster.hba.write_text(text.replace("# hasys ends\n", ""))
    settings.write_access_rules([])
    assert "local all postgres peer" in settings.cluster.hba.read_text()


@pytest.mark.parametrize(
    ("listen", "clients", "expected"),
    [
        ("localhost", [], True),
        ("192.0.2.1", [], False),
        ("192.0.2.1", ["192.0.2.0/24"], True),
        ("::", ["fd00::/64"], False),
    ],
)
def test_server_listens_on_all_addresses_when_one_may_be_added_later(settings, listen, clients, expected):
    settings.cluster.listen_addresses = listen
    ManagedConfig(settings.cluster, settings.runtime_file, lambda: clients).write_persistent()
    assert ("listen_addresses = '*'" in settings.persistent_file.read_text()) is expected


def test_runtime_file_path_is_quoted(settings, tmp_path):
    """The directory name contains a space, a quote and a backslash."""
    config = ManagedConfig(settings.cluster, tmp_path / "it's \\ mine/db.conf")
    config.write_persistent()
    assert config.persistent_file.read_text().endswith(f"'{tmp_path}/it''s \\\\ mine/db.conf'\n")
    assert f"passfile='{tmp_path}/it\\'s \\\\ mine/db.pass'" in config.primary_conninfo("192.0.2.1", "n2", "secret")


def test_symlinked_config_file_stays_symlink_when_owned_by_root(tmp_path):
    target, link = tmp_path / "kept/pg_hba.conf", tmp_path / "pg_hba.conf"
    target.parent.mkdir()
    target.write_text("old")
    link.symlink_to(target)
    write_file(link, "new", tmp_path.owner())
    assert link.is_symlink() is (tmp_path.owner() == "root"), "only root's own are followed"
    assert link.read_text() == "new"


def _rules(settings):
    return [line for line in settings.cluster.hba.read_text().splitlines() if not line.startswith("#")]


@pytest.mark.parametrize("newline", ["\n", ""])
def test_only_rules_for_hasys_role_precede_user_rules(settings, newline):
    user_rule = "host all blocked 0.0.0.0/0 reject"
    settings.cluster.hba.write_text(user_rule + newline)
    settings = ManagedConfig(settings.cluster, settings.runtime_file, lambda: ["192.0.2.0/24"])
    assert settings.write_access_rules(["192.0.2.2"])
    *first, user, clients = _rules(settings)
    assert {rule.split()[2] for rule in first} == {"hasys"}
    assert (user, clients) == (user_rule, "hostssl all all 192.0.2.0/24 scram-sha-256")
    assert not settings.write_access_rules(["192.0.2.2"])
    settings.uninstall()
    assert settings.cluster.hba.read_text() == user_rule + "\n"


def test_client_rules_move_out_of_legacy_block_and_below_appended_rule(settings):
    clients, user_rule = "hostssl all all 192.0.2.0/24 scram-sha-256", "host all blocked all reject"
    settings.cluster.hba.write_text(f"# hasys begins: renewed by hasys, write below\n{clients}\n# hasys ends\n")
    settings = ManagedConfig(settings.cluster, settings.runtime_file, lambda: ["192.0.2.0/24"])
    settings.write_access_rules([])
    with settings.cluster.hba.open("a") as file:
        file.write(user_rule + "\n")
    settings.write_access_rules([])
    assert _rules(settings)[-2:] == [user_rule, clients]
    assert _rules(settings).count(clients) == 1


@pytest.mark.parametrize(
    ("user_rule", "rejected"),
    [
        ("host all all 192.0.2.0/24 trust", True),
        ("hostssl all all all ident map=staff", True),
        ("host all all 192.0.2.0/24 md5  # was trust", False),
        ("local all all trust", False),
    ],
)
def test_passwordless_rule_does_not_admit_hasys_superuser(settings, user_rule, rejected):
    settings.cluster.hba.write_text(user_rule + "\n")
    settings.write_access_rules(["192.0.2.2"])
    assert (_rules(settings)[-3:-1] == ["host all hasys all reject", "host replication hasys all reject"]) is rejected


@pytest.mark.parametrize("mode", [0o600, 0o644])
def test_user_files_keep_their_mode(settings, mode):
    """Debian's client wrappers read postgresql.conf as any user, and pg_hba.conf can hold an LDAP password."""
    files = settings.cluster.config, settings.cluster.hba, settings.cluster.ident
    for file in files:
        file.write_text("# empty\n")
        file.chmod(mode)
    settings.write_persistent()
    settings.write_access_rules([])
    settings.uninstall()
    assert [file.stat().st_mode & 0o777 for file in files] == [mode] * 3


def test_starts_are_enabled_only_after_all_managed_settings_are_removed(settings, monkeypatch):
    """A server that started earlier would load the setting that blocks all commits."""
    file = settings.cluster.config.with_name("start.conf")
    file.write_text("auto\n")
    settings.write_persistent()
    settings.disable_autostart()
    rewrite, rewrites = ManagedConfig._rewrite_user_file, []

    def record_rewrite(self, path, text):
        rewrites.append((path, settings.persistent_file.exists()))
        rewrite(self, path, text)

    monkeypatch.setattr(ManagedConfig, "_rewrite_user_file", record_rewrite)
    settings.uninstall()
    assert rewrites[-1] == (file, False)


@pytest.mark.parametrize("mode", ["auto", "manual", "disabled"])
def test_user_start_mode_is_restored_on_uninstall(settings, mode):
    file = settings.cluster.config.with_name("start.conf")
    file.write_text(f"# auto, manual or disabled\n{mode}\n")
    settings.disable_autostart()
    settings.disable_autostart()
    assert file.read_text().splitlines()[-1] == "disabled"
    settings.uninstall()
    assert file.read_text().splitlines()[-1] == mode


def test_refresh_removes_limits_forced_by_earlier_release(settings):
    settings.write_persistent()
    current = settings.persistent_file.read_text()
    settings.persistent_file.write_text(f"wal_keep_size = '99999MB'\nwal_sender_timeout = '5s'\n{current}")
    assert settings.refresh(has_certificate=False)
    assert settings.persistent_file.read_text() == current


def test_hasys_certificate_yields_to_one_that_user_configures_later(settings):
    settings.cluster.ssl = False
    settings.write_persistent()
    settings.refresh(has_certificate=False)
    assert "hasys.crt" in settings.persistent_file.read_text()
    assert settings.refresh(has_certificate=True)
    settings.cluster.ssl = True
    settings.write_persistent()
    assert not [line for line in settings.persistent_file.read_text().splitlines() if line.startswith("ssl")]


def test_settings_that_the_spec_requires_come_and_go_on_a_running_server(settings):
    required = [RequiredSetting("wal_level", "logical", "")]
    settings = ManagedConfig(settings.cluster, settings.runtime_file, required=lambda: required)
    (settings.cluster.data / "postgresql.auto.conf").write_text("wal_level = 'replica'\nwork_mem = '5MB'\n")
    settings.write_persistent()
    *_, setting, last = settings.persistent_file.read_text().splitlines()
    assert (setting, last) == ("wal_level = 'logical'", f"include_if_exists = '{settings.runtime_file}'")
    assert (settings.cluster.data / "postgresql.auto.conf").read_text() == "work_mem = '5MB'\n"
    required[:] = [RequiredSetting("archive_mode", "on", "")]
    assert settings.refresh(has_certificate=True)
    text = settings.persistent_file.read_text()
    assert "archive_mode = 'on'" in text
    assert "wal_level" not in text
    settings.write_persistent()
    assert settings.persistent_file.read_text() == text


@pytest.mark.parametrize(("own", "is_overridden"), [("logical", False), ("minimal", True)])
def test_override_of_wal_level_ends_when_the_user_sets_a_sufficient_value(settings, own, is_overridden):
    settings.cluster.wal_level = "minimal"
    settings.write_persistent()
    settings.refresh(True, {"wal_level": own})
    assert ("wal_level = 'replica'" in settings.persistent_file.read_text()) is is_overridden


@pytest.mark.parametrize("at_start", [{"restore_command": ""}, {}], ids=["started for promotion", "started as standby"])
def test_restore_command_of_postgresql_13_keeps_its_value_from_the_start(settings, at_start):
    """PostgreSQL 13 logs an error and shows a pending restart if a reload adds or removes the setting."""
    settings.cluster.version = 13
    settings.write_standby_settings(**at_start, recovery_target_timeline="latest")
    settings.write_standby_settings(restore_command="")
    assert ("restore_command" in settings.read_runtime_file()) == bool(at_start)
    settings.write_primary_settings("")
    assert ("restore_command" in settings.read_runtime_file()) == bool(at_start)
    settings.write_standby_settings(recovery_target_timeline="latest")
    assert "restore_command" not in settings.read_runtime_file()
