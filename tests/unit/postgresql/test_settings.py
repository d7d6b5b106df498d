"""What hasys writes holds, whatever the user's own files say, and goes when hasys goes."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.postgresql.ownfiles import write
from hasys.postgresql.settings import Settings

DEBIAN = "port = 5432\ninclude_dir = 'conf.d'\t# as Debian has it\n#include = ''\n"


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    (tmp_path / "main").mkdir()
    (tmp_path / "postgresql.conf").write_text(DEBIAN)
    cluster = SimpleNamespace(
        name="15/main", data=tmp_path / "main", config=tmp_path / "postgresql.conf", hba=tmp_path / "pg_hba.conf",
        ident=tmp_path / "pg_ident.conf", debian=True, user=tmp_path.owner(), port=5432, listen="*", ssl=True,
        level="replica", senders=10, version=15,
    )  # fmt: skip
    return Settings(cluster, tmp_path / "run/db.conf")


def test_debians_own_file_stays_as_it_is(settings):
    settings.last()
    assert settings.cluster.config.read_text() == DEBIAN


@pytest.mark.parametrize(
    "text", [DEBIAN + "synchronous_standby_names = '*'\n", "port = 5432\n", "include_dir = 'conf.d'\nfsync = off"]
)
def test_a_file_that_would_beat_the_settings_of_hasys_includes_them_at_its_end(settings, text):
    settings.cluster.config.write_text(text)
    settings.last()
    *own, last = settings.cluster.config.read_text().splitlines()
    assert own == text.splitlines()
    assert last.startswith("include_if_exists = 'conf.d/zz-hasys.conf'")
    assert not settings.include(), "once is enough"
    settings.leave()
    assert settings.cluster.config.read_text().splitlines() == text.splitlines()


@pytest.mark.parametrize(
    ("level", "senders", "wanted"),
    [
        ("minimal", 0, ["max_wal_senders = '10'", "wal_level = 'replica'"]),
        ("logical", 1, ["max_wal_senders = '10'"]),
        ("logical", 5, []),
    ],
)
def test_a_server_that_sent_nothing_to_anybody_can_from_now_on(settings, level, senders, wanted):
    """Also at the next start, when PostgreSQL reads what hasys wrote."""
    settings.cluster.level, settings.cluster.senders = level, senders
    for _ in range(2):
        settings.last()
        lines = settings.lasting.read_text().splitlines()
        assert sorted(line for line in lines if line.startswith(("wal_level", "max_wal_senders"))) == wanted
        if wanted:
            settings.cluster.level, settings.cluster.senders = "replica" if level == "minimal" else level, 10


def test_the_password_of_the_copies_is_in_no_setting(settings):
    """PostgreSQL writes each changed setting into its log."""
    settings.hold(primary_conninfo=settings.source("192.0.2.1", "n2", "secret"))
    assert "secret" not in settings.held()
    (kept,) = (file for file in settings.now.parent.iterdir() if "secret" in file.read_text())
    assert kept.stat().st_mode & 0o777 == 0o600
    settings.leave()
    assert not kept.exists()


def test_comments_in_another_encoding_are_no_obstacle_and_stay_as_they_are(settings):
    korean = "# 데이터베이스\nfsync = off\n".encode("euc-kr")
    for file in (settings.cluster.config, settings.cluster.hba, settings.cluster.ident):
        file.write_bytes(korean)
    settings.last()
    settings.admit(["192.0.2.2"])
    settings.leave()
    for file in (settings.cluster.config, settings.cluster.hba, settings.cluster.ident):
        assert file.read_bytes() == korean


def test_a_file_that_is_read_after_that_of_hasys_does_not_beat_it(settings):
    """Debian's folder is read in the order of the names."""
    settings.lasting.parent.mkdir()
    (settings.lasting.parent / "zzz-own.conf").write_text("full_page_writes = off\n")
    settings.last()
    assert "zz-hasys.conf" in settings.cluster.config.read_text().splitlines()[-1]


def test_the_lines_of_a_user_stay_who_took_out_the_end_of_what_hasys_wrote(settings):
    settings.cluster.hba.write_text("local all postgres peer\n")
    settings.admit([])
    text = settings.cluster.hba.read_text()
    settings.cluster.hba.write_text(text.replace("# hasys ends\n", ""))
    settings.admit([])
    assert "local all postgres peer" in settings.cluster.hba.read_text()


@pytest.mark.parametrize(
    ("listen", "clients", "wanted"),
    [
        ("localhost", [], True),
        ("192.0.2.1", [], False),
        ("192.0.2.1", ["192.0.2.0/24"], True),
        ("::", ["fd00::/64"], False),
    ],
)
def test_clients_find_the_server_at_an_address_that_comes_after_it(settings, listen, clients, wanted):
    settings.cluster.listen = listen
    Settings(settings.cluster, settings.now, lambda: clients).last()
    assert ("listen_addresses = '*'" in settings.lasting.read_text()) is wanted


def test_any_folder_may_have_what_holds_now(settings, tmp_path):
    """A folder of a user: with a space, a quote, a backslash."""
    odd = Settings(settings.cluster, tmp_path / "it's \\ mine/db.conf")
    odd.last()
    assert odd.lasting.read_text().endswith(f"'{tmp_path}/it''s \\\\ mine/db.conf'\n")
    assert f"passfile='{tmp_path}/it\\'s \\\\ mine/db.pass'" in odd.source("192.0.2.1", "n2", "secret")


def test_settings_that_are_links_into_another_folder_stay_links(tmp_path):
    kept, link = tmp_path / "kept/pg_hba.conf", tmp_path / "pg_hba.conf"
    kept.parent.mkdir()
    kept.write_text("old")
    link.symlink_to(kept)
    write(link, "new", tmp_path.owner())
    assert link.is_symlink() is (tmp_path.owner() == "root"), "only root's own are followed"
    assert link.read_text() == "new"


def _rules(settings):
    return [line for line in settings.cluster.hba.read_text().splitlines() if not line.startswith("#")]


@pytest.mark.parametrize("newline", ["\n", ""])
def test_only_rules_for_the_role_of_hasys_precede_the_rules_of_the_user(settings, newline):
    own = "host all blocked 0.0.0.0/0 reject"
    settings.cluster.hba.write_text(own + newline)
    settings = Settings(settings.cluster, settings.now, lambda: ["192.0.2.0/24"])
    assert settings.admit(["192.0.2.2"])
    *first, user, clients = _rules(settings)
    assert {rule.split()[2] for rule in first} == {"hasys"}
    assert (user, clients) == (own, "hostssl all all 192.0.2.0/24 scram-sha-256")
    assert not settings.admit(["192.0.2.2"])
    settings.leave()
    assert settings.cluster.hba.read_text() == own + "\n"


def test_client_rules_move_below_an_appended_rule_and_out_of_the_block_of_an_earlier_release(settings):
    clients, own = "hostssl all all 192.0.2.0/24 scram-sha-256", "host all blocked all reject"
    settings.cluster.hba.write_text(f"# hasys begins: renewed by hasys, write below\n{clients}\n# hasys ends\n")
    settings = Settings(settings.cluster, settings.now, lambda: ["192.0.2.0/24"])
    settings.admit([])
    with settings.cluster.hba.open("a") as file:
        file.write(own + "\n")
    settings.admit([])
    assert _rules(settings)[-2:] == [own, clients]
    assert _rules(settings).count(clients) == 1


@pytest.mark.parametrize(
    ("own", "rejected"),
    [
        ("host all all 192.0.2.0/24 trust", True),
        ("hostssl all all all ident map=staff", True),
        ("host all all 192.0.2.0/24 md5  # was trust", False),
        ("local all all trust", False),
    ],
)
def test_a_rule_without_a_password_does_not_admit_the_superuser_of_hasys(settings, own, rejected):
    settings.cluster.hba.write_text(own + "\n")
    settings.admit(["192.0.2.2"])
    assert (_rules(settings)[-3:-1] == ["host all hasys all reject", "host replication hasys all reject"]) is rejected


@pytest.mark.parametrize("mode", [0o600, 0o644])
def test_the_files_of_the_user_keep_their_mode(settings, mode):
    """Debian's client wrappers read postgresql.conf as any user, and pg_hba.conf can hold an LDAP password."""
    files = settings.cluster.config, settings.cluster.hba, settings.cluster.ident
    for file in files:
        file.write_text("# empty\n")
        file.chmod(mode)
    settings.last()
    settings.admit([])
    settings.leave()
    assert [file.stat().st_mode & 0o777 for file in files] == [mode] * 3


@pytest.mark.parametrize("mode", ["auto", "manual", "disabled"])
def test_the_start_mode_of_the_user_is_restored(settings, mode):
    file = settings.cluster.config.with_name("start.conf")
    file.write_text(f"# auto, manual or disabled\n{mode}\n")
    settings.start_alone()
    settings.start_alone()
    assert file.read_text().splitlines()[-1] == "disabled"
    settings.leave()
    assert file.read_text().splitlines()[-1] == mode


def test_a_running_server_loses_the_limits_that_an_earlier_release_forced(settings):
    settings.last()
    current = settings.lasting.read_text()
    settings.lasting.write_text(f"wal_keep_size = '99999MB'\nwal_sender_timeout = '5s'\n{current}")
    assert settings.refresh(has_certificate=False)
    assert settings.lasting.read_text() == current


def test_the_certificate_of_hasys_yields_to_one_that_the_user_configures_later(settings):
    settings.cluster.ssl = False
    settings.last()
    settings.refresh(has_certificate=False)
    assert "hasys.crt" in settings.lasting.read_text()
    assert settings.refresh(has_certificate=True)
    settings.cluster.ssl = True
    settings.last()
    assert not [line for line in settings.lasting.read_text().splitlines() if line.startswith("ssl")]
