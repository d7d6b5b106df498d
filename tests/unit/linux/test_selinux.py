"""SELinux labels, against a fake kernel and policy. tests/e2e/vm/test_selinux.py uses the real ones."""

from pathlib import Path

import pytest

from hasys.linux import selinux
from hasys.resources.config_file.managed_file import FileOwnership, ManagedFile
from tests.support.fake_selinux import FakeSelinux, label


@pytest.fixture
def system(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> FakeSelinux:
    return FakeSelinux(monkeypatch, tmp_path)


def test_nothing_is_labeled_where_selinux_is_disabled(system: FakeSelinux, tmp_path: Path) -> None:
    system.policy[str(tmp_path / "data")] = label("postgresql_db_t")
    selinux.set_label(tmp_path, label("etc_t"))
    (selinux.SELINUXFS / "enforce").unlink()
    selinux.make_directories(tmp_path / "data")
    assert selinux.mount_options(selinux.label_of(tmp_path)) == ""
    assert list(system.labels.values()) == [label("etc_t")]


def test_mount_options_quote_the_commas_of_a_level(system: FakeSelinux) -> None:
    assert selinux.mount_options(label("svirt_image_t") + ":c1,c2") == (
        ',context="system_u:object_r:svirt_image_t:s0:c1,c2",fscontext=system_u:object_r:fs_t:s0'
    )


def test_mount_options_use_only_labels_that_the_policy_defines(system: FakeSelinux) -> None:
    system.undefined |= {label("fs_t"), label("removed_t")}
    assert selinux.mount_options(label("removed_t")) == ""
    assert selinux.mount_options("u:r:etc_t") == ',context="u:r:etc_t",fscontext=system_u:object_r:fs_t'


def test_new_config_file_gets_the_policys_label_and_keeps_a_users_label(system: FakeSelinux, tmp_path: Path) -> None:
    file, owner = tmp_path / "my.cnf", FileOwnership(tmp_path.stat().st_uid, tmp_path.stat().st_gid)
    system.policy[str(file)] = label("mysqld_etc_t")
    ManagedFile(str(file)).write(b"first", owner)
    assert selinux.label_of(file) == label("mysqld_etc_t")
    selinux.set_label(file, label("chosen_t"))
    ManagedFile(str(file)).write(b"second", owner)
    assert selinux.label_of(file) == label("chosen_t")


def test_only_new_or_unlabeled_directories_are_labeled(system: FakeSelinux, tmp_path: Path) -> None:
    data = tmp_path / "pgsql/data"
    system.policy |= {str(path): label("postgresql_db_t") for path in (tmp_path, data.parent, data)}
    selinux.set_label(tmp_path, label("chosen_t"))
    selinux.make_directories(data)
    selinux.label_if_unlabeled(tmp_path)
    assert [selinux.type_of(selinux.label_of(path)) for path in (tmp_path, data.parent, data)] == [
        "chosen_t",
        "postgresql_db_t",
        "postgresql_db_t",
    ]
    selinux.set_label(data, label("unlabeled_t"))
    selinux.label_if_unlabeled(data)
    assert selinux.label_of(data) == label("postgresql_db_t")
