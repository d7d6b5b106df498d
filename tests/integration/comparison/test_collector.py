"""Test the discovery and examination of dependencies on two directory trees that stand for two machines."""

import os
import shutil
import sys
from pathlib import Path

import pytest

from hasys.comparison.libraries import find_libraries
from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Requirements
from hasys.resources.postgresql.kind_registration import POSTGRESQL
from hasys.v1 import objects_pb2 as pb
from tests.integration.comparison.machines import CONFIG, SERVICE, Node, certificate, compare, run_process


@pytest.fixture
def n1(tmp_path: Path) -> Node:
    return Node(tmp_path, "n1", "192.0.2.11")


@pytest.fixture
def n2(tmp_path: Path, n1: Node) -> Node:
    node = Node(tmp_path, "n2", "192.0.2.12")
    shutil.copy(n1.root / "etc/ssl/app.crt", node.root / "etc/ssl/app.crt")
    return node


def test_discovery_leads_from_the_unit_to_everything_else(n1: Node) -> None:
    assert set(n1.collect().discovered) >= {
        "unit:app.service", "limit:app.service/LimitNOFILE", "package:app", "program:/usr/sbin/appd", "user:app",
        "uid:app", "file:/etc/app/app.conf", "file:/etc/app/conf.d/site.conf", "file:/etc/ssl/app.crt",
        "directory:/var/log/app",
    }  # fmt: skip


def test_identical_machines_do_not_differ(n1: Node, n2: Node) -> None:
    n2.write("/etc/app/app.conf", f"# A comment\n\n{CONFIG.replace('port = 80', 'port=80   # the default')}")
    n2.write("/etc/app/app.conf.dpkg-old", "port = 1\n")
    n1.write("/etc/systemd/system/app.service.d/zzz-hasys.conf", "[Service]\nRestart=no\n")
    for node in (n1, n2):
        node.write("/etc/app/peers.conf", "peers = n1 192.0.2.11 n2 192.0.2.12\n")
        node.write("/etc/app/ssl-cert-snakeoil.key", node.name)
        node.write("/etc/app/rules", f"# hasys begins: renewed\nhost {node.accounts!r}\n# hasys ends\nlocal all\n")
    assert compare(n1, n2) == {}


def test_connection_of_a_postgresql_standby_is_not_compared(n1: Node, n2: Node) -> None:
    """Patroni writes these settings on the standbys only, and hasys overrides them."""
    n1.write("/etc/app/conf.d/z.conf", "work_mem = 8MB\n")
    n2.write("/etc/app/conf.d/z.conf", "work_mem = 8MB\nprimary_conninfo = 'host=n1'\nprimary_slot_name = 'n2'\n")
    assert compare(n1, n2) == {}


def test_settings_that_patroni_writes_for_one_role_are_not_compared(n1: Node, n2: Node) -> None:
    targets = "".join(f"recovery_target{what} = ''\n" for what in ("", "_lsn", "_name", "_time", "_timeline", "_xid"))
    n1.write("/etc/app/conf.d/z.conf", "work_mem = 8MB\nsynchronous_standby_names = 'n2'\n")
    n2.write("/etc/app/conf.d/z.conf", f"work_mem = 8MB\n{targets}")
    assert compare(n1, n2) == {}
    n2.write("/etc/app/conf.d/z.conf", f"work_mem = 8MB\n{targets}recovery_min_apply_delay = '1h'\n")
    assert compare(n1, n2) != {}


def test_quarantine_beside_a_data_directory_is_not_compared(n1: Node, n2: Node) -> None:
    for node in (n1, n2):
        node.write("/etc/app/conf.d/z.conf", "rules = /srv/pg/data/pg_hba.conf\n")
        node.write("/srv/pg/data/pg_hba.conf", "local all all peer\n")
    n2.write("/srv/pg/data.quarantine/20300131-140530-6aac/files/postgresql.conf", "port = 1\n")
    assert compare(n1, n2) == {}


def test_setting_is_named_and_only_a_harmless_value_is_shown(n1: Node, n2: Node) -> None:
    n1.write("/etc/app/conf.d/z.conf", "bind-address = 0.0.0.0\npassword = hunter2\n")
    n2.write("/etc/app/conf.d/z.conf", "bind-address = 127.0.0.1\npassword = hunter3\n")
    assert compare(n1, n2) == {
        "file:/etc/app/conf.d/z.conf": "bind-address 127.0.0.1 on n2, 0.0.0.0 on n1; password differs"
    }


@pytest.mark.parametrize(
    ("path", "content", "mode"),
    [
        ("/etc/default/app", "PASSWORD=hunter2\n", 0o644),
        ("/etc/app/private.conf", "user = hunter2\n", 0o600),
        ("/etc/app/token.conf", "hunter2==\n", 0o600),
        ("/etc/app/passphrase.conf", "hunter2 is secret\n", 0o600),
        ("/etc/app/passphrase", "hunter2 is secret\n", 0o644),
        ("/etc/systemd/system/app.service.d/env.conf", "[Service]\nEnvironment=PASSWORD=hunter2\n", 0o644),
    ],
)
def test_secret_leaves_the_node_only_as_a_keyed_digest(n1: Node, path: str, content: str, mode: int) -> None:
    before = n1.collect()
    n1.write(path, content, mode)
    result, with_other_key = n1.collect(), n1.collect(key=b"other")
    assert "hunter2" not in repr(result)
    changed = [key for key, fact in result.facts.items() if before.facts.get(key) != fact]
    assert changed
    assert all(result.facts[key] != with_other_key.facts[key] for key in changed)


def test_newer_package_is_one_notable_difference_and_a_modified_program_is_breaking(n1: Node, n2: Node) -> None:
    n2.install("1.1-1")
    assert compare(n1, n2) == {"package:app": "notable: version 1.1-1 on n2, 1.0-1 on n1"}
    n2.write("/usr/sbin/appd", "patched", 0o755)
    assert compare(n1, n2)["program:/usr/sbin/appd"] == "the content differs"


def test_unfinished_installation_is_breaking(n1: Node, n2: Node) -> None:
    n2.install("1.0-1", "half-configured")
    assert compare(n1, n2)["package:app"].startswith("not completely installed on n2 (half-configured)")


def test_empty_machine_lacks_what_the_active_discovered(n1: Node, n2: Node) -> None:
    shutil.rmtree(n2.root)
    differences = compare(n1, n2)
    assert {differences[key] for key in ("package:app", "unit:app.service", "file:/etc/ssl/app.crt")} == {
        "missing on n2"
    }


def test_certificates_are_compared_by_names_and_expiry(n1: Node, n2: Node) -> None:
    def install(*names: str, days: int = 30) -> str:
        n2.write("/etc/ssl/app.crt", certificate(*names, days=days))
        return compare(n1, n2)["file:/etc/ssl/app.crt"]

    assert install("n2.example.com", "shop.example.com").startswith("notable")
    assert install("n1.example.com", "shop.example.com").startswith("notable")
    assert install("n2.example.com").startswith("the certificates have different names")
    assert install("n2.example.com", "shop.example.com", days=-1).startswith("the certificate on n2 expired")


def test_template_unit_with_drop_ins_has_its_effective_settings(n1: Node, n2: Node) -> None:
    for node in (n1, n2):
        node.write(
            "/lib/systemd/system/app@.service", "[Service]\nNice=1\nExecStart=/usr/sbin/appd \\\n /etc/%i.conf\n"
        )
    n1.write("/etc/systemd/system/app@a.service.d/1.conf", "[Service]\nNice=5\n")
    n2.write("/etc/systemd/system/app@.service.d/other-name.conf", "[Service]\nNice = 5\n")
    n1.write("/etc/a.conf", "x = 1\n")
    assert compare(n1, n2, Requirements(units=("app@a.service",))) == {"file:/etc/a.conf": "missing on n2"}


def test_user_id_matters_only_if_files_move_between_the_nodes(n1: Node, n2: Node) -> None:
    n2.accounts.uid = 102
    assert compare(n1, n2) == {"uid:app": "102 on n2, 101 on n1"}
    assert compare(n1, n2, Requirements(units=("app.service",))) == {}


def test_database_needs_locales_that_no_configuration_names(n1: Node, n2: Node) -> None:
    n1.write("/usr/lib/locale/locale-archive", "\0en_US.utf8\0it_IT\0")
    n2.write("/usr/lib/locale/locale-archive", "\0de_DE.utf8\0en_US.utf8\0")
    assert compare(n1, n2) == {}
    assert compare(n1, n2, SERVICE + Requirements(uses_any_locale=True)) == {
        "locale:it_IT": "missing on n2",
        "locale:de_DE.utf8": "notable: exists only on n2",
    }


def test_managed_and_remote_paths_are_not_entered_even_through_a_link(n1: Node) -> None:
    n1.write("/proc/self/mountinfo", "30 1 0:40 / /mnt/nas rw - nfs4 nas:/x rw\n")
    for directory in ("/srv/data", "/mnt/nas"):
        n1.write(f"{directory}/x.conf", "a = 1\n")
        (n1.root / f"etc/app/{Path(directory).name}.conf").symlink_to(f"{directory}/x.conf")
    n1.write("/etc/app/conf.d/share.conf", "share = /mnt/nas/files\n")
    facts = n1.collect(keys=("file:/srv/data/x.conf", "file:/etc/app/nas.conf")).facts
    assert [key for key in facts if "data" in key or "nas" in key] == ["mount:/mnt/nas"]


def test_change_is_detected_but_a_growing_log_is_no_change(n1: Node) -> None:
    n1.collect()
    n1.write("/var/log/app/app.log", "more lines")
    assert not n1.collector.has_changed()
    for path in ("/etc/app/app.conf", "/etc/app/conf.d/new.conf", "/etc/default/app", "/var/lib/dpkg/status"):
        for file in n1.root.rglob("*"):
            os.utime(file, (0, 0))  # A change in the same clock tick as the previous one would keep the timestamps.
        n1.collect()
        n1.write(path, "changed = 1\n")
        assert n1.collector.has_changed(), path


def test_odd_files_do_not_stop_the_collection(n1: Node) -> None:
    os.mkfifo(n1.root / "etc/app/pipe.conf")
    (n1.root / "etc/app/loop.conf").symlink_to("loop.conf")
    (n1.root / "etc/app/up").symlink_to("..")
    (n1.root / "etc/app/binary.conf").write_bytes(b"\x7fELF\xff\0" * 50)
    (n1.root / "etc/app/korean.conf").write_bytes("이름 = 값\n".encode("cp949"))
    (n1.root / os.fsdecode(b"etc/app/\xff.conf")).write_text("a = 1\n")
    n1.write("/etc/app/bad.crt", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    n1.write("/usr/sbin/appd", "\x7fELF" + "\x02\x01" * 100, 0o755)
    facts = n1.collect(
        keys=("later-kind:x", "file:relative", "sysctl:../../etc/shadow", "limit:app.service/User")
    ).facts
    assert {"file:/etc/app/binary.conf", "file:/etc/app/korean.conf", "file:/etc/app/bad.crt"} <= set(facts)
    assert not {"later-kind:x", "limit:app.service/User", "file:/etc/app/up/ssl/app.crt"} & set(facts)


def test_library_outside_the_search_path_is_found_in_the_process_and_remembered(n1: Node, n2: Node) -> None:
    n1.write("/opt/custom/lib/libpq.so.5", "library")
    requirements = run_process(n1, "/opt/custom/lib/libpq.so.5")
    assert compare(n1, n2, requirements) == {"library:/opt/custom/lib/libpq.so.5": "missing on n2"}
    n1.write("/sys/fs/cgroup/g/cgroup.procs", "")
    assert list(compare(n1, n2, requirements)) == ["library:/opt/custom/lib/libpq.so.5"]


def test_certificate_that_replicated_configuration_mentions_is_compared(n1: Node, n2: Node) -> None:
    (n2.root / "etc/ssl/app.crt").unlink()
    n2.write("/etc/app/app.conf", "not yet replicated")
    assert compare(n1, n2, run_process(n1)) == {"file:/etc/ssl/app.crt": "missing on n2"}


def test_change_of_replicated_configuration_is_noticed_within_two_checks(n1: Node) -> None:
    n1.collect(run_process(n1))
    assert not any(n1.collector.has_changed() for _ in range(4))
    n1.write("/etc/app/conf.d/wiki.conf", "root /data/wiki;\n")
    assert any(n1.collector.has_changed() for _ in range(2))


def test_libraries_of_a_real_program_are_resolved(tmp_path: Path) -> None:
    here, empty = Machine(), Machine(str(tmp_path))
    shutil.copy(sys.executable, tmp_path / "program")
    libraries = find_libraries(here, os.path.realpath(sys.executable))
    assert (any("/libc." in path for path in libraries.found), libraries.missing) == (True, ())
    assert "libc.so.6" in find_libraries(empty, "/program").missing


@pytest.mark.parametrize(
    ("standby", "is_breaking"),
    [
        ({"shared": True, "revision": "a"}, False),
        ({"shared": True, "revision": "older"}, True),
        ({"shared": True, "revision": "a", "error": "the disk is full"}, True),
        ({}, True),
    ],
)
def test_edit_that_the_primary_has_not_shared_does_not_break_a_current_standby(
    n1: Node, n2: Node, standby: dict[str, object], is_breaking: bool
) -> None:
    primary = {"shared": True, "revision": "a", "error": "pg_hba.conf has an invalid line"}
    copies = {
        "n1": {"state": "Primary", "postgresql": {"config": primary}},
        "n2": {"state": "InStep", "postgresql": {"config": standby}},
    }
    database = pb.PostgreSQL(spec={"cluster": "15/main", "shared_config": True}, status={"copies": copies})
    path = "/etc/postgresql/15/main/pg_hba.conf"
    n1.write(path, "local all all peer\nnonsense\n")
    n2.write(path, "local all all peer\n")
    message = compare(n1, n2, POSTGRESQL.requirements(database))[f"file:{path}"]
    assert message.startswith("notable") != is_breaking


def test_unit_of_an_init_script_is_not_missing_while_systemd_reloads(n1: Node, n2: Node) -> None:
    needs, unit = Requirements(units=("ldap.service",)), "/run/systemd/generator.late/ldap.service"
    for node in (n1, n2):
        node.write("/lib/systemd/system-generators/systemd-sysv-generator", "", 0o755)
        node.write("/etc/init.d/ldap", "#!/bin/sh\n", 0o755)
        node.write(unit, "[Service]\nExecStart=/etc/init.d/ldap start\nTasksMax=5\n")
    shutil.rmtree(n2.root / "run/systemd/generator.late")
    assert compare(n1, n2, needs) == {}
    n2.write("/run/systemd/generator.late/other.service", "")
    assert compare(n1, n2, needs) == {}
    n2.write(unit, "")
    assert compare(n1, n2, needs) == {}

    (n2.root / unit[1:]).unlink()
    (n2.root / "etc/init.d/ldap").unlink()
    assert compare(n1, n2, needs)["unit:ldap.service"] == "missing on n2"


@pytest.mark.parametrize("script", ['exec "$0" "$@"', 'exec "$$0" "$$@"'])
def test_program_that_replaces_a_shell_is_the_service(n1: Node, script: str) -> None:
    n1.write("/home/kim/my app/erpd", "", 0o755)
    n1.write("/etc/erpd.conf", "port = 80\n")
    n1.write("/etc/systemd/system/shop.service", f"[Service]\nExecStart=/bin/sh -c '{script}' '/home/kim/my app/erpd'")
    found = n1.collect(Requirements(units=("shop.service",))).discovered
    assert set(found) >= {"program:/home/kim/my app/erpd", "file:/etc/erpd.conf"}
