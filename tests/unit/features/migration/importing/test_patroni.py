"""Tests for the import of Patroni's configuration."""

from typing import Any

import pytest

from hasys.features.migration.importing import patroni
from hasys.features.migration.importing.patroni.server_checks import LocalServer
from hasys.features.migration.importing.result import ImportResult
from hasys.model.errors import Refused
from tests.support.cli.import_results import specs, validation_errors
from tests.support.messages import has_message, pattern

SECRET = "s3cr3t"
LOCAL = f"""\
scope: Shop_DB
name: n2
restapi:
  listen: 0.0.0.0:8008
  authentication: {{username: api, password: {SECRET}}}
etcd3:
  hosts: [192.0.2.1:2379]
postgresql:
  data_dir: /srv/pg/data/
  authentication:
    superuser: &login {{username: postgres, password: {SECRET}}}
    replication: *login
"""


def translate(text: str = LOCAL, **options: Any) -> ImportResult:
    result = patroni.translate(text, ["n1", "n2"], **options)
    assert validation_errors(result) == []
    assert SECRET not in result.render_manifest("x")
    return result


def database(result: ImportResult) -> dict[str, Any]:
    return specs(result)["PostgreSQL/shop-db-server"]


def test_default_replication_stays_asynchronous() -> None:
    result = translate(leader="n2", address="192.0.2.120/24")
    assert database(result) == {
        "cluster": "/srv/pg/data", "firstCopy": "n2", "replication": "Asynchronous", "patroniChecks": {"port": 8008},
    }  # fmt: skip
    assert specs(result)["VirtualIP/shop-db-ip"]["after"] == ["shop-db-server"]
    assert has_message("\n".join(result.notes), "import_patroni.asynchronous")


@pytest.mark.parametrize(
    ("dynamic", "replication", "alone"),
    [
        ("synchronous_mode: on", "Synchronous", "GoOn"),
        ('{"synchronous_mode": true, "synchronous_mode_strict": "yes"}', "Synchronous", "Wait"),
        ("synchronous_mode: quorum", "Quorum", "GoOn"),
        ("synchronous_mode_strict: true", "Asynchronous", None),
        ("postgresql: {parameters: {synchronous_standby_names: '*'}}", "Synchronous", "Wait"),
        ("{}", "Asynchronous", None),
    ],
)
def test_dynamic_configuration_decides_the_mode(dynamic: str, replication: str, alone: str | None) -> None:
    spec = database(translate(LOCAL + "bootstrap: {dcs: {synchronous_mode: quorum}}", dynamic=dynamic))
    assert (spec["replication"], spec.get("alone")) == (replication, alone)


def test_bootstrap_section_is_used_with_a_warning() -> None:
    result = translate(LOCAL + "bootstrap: {dcs: {synchronous_mode: true, synchronous_node_count: 2}}")
    assert database(result)["replication"] == "Synchronous"
    assert has_message("\n".join(result.notes), "import_patroni.dynamic_missing")
    assert has_message("\n".join(result.notes), "import_patroni.node_count")


def test_dynamic_setting_in_the_local_file_is_ignored_as_by_patroni() -> None:
    result = translate(LOCAL + "synchronous_mode: true")
    assert database(result)["replication"] == "Asynchronous"
    assert has_message("\n".join(result.skipped), "import_patroni.only_dynamic")


def test_dynamic_configuration_alone_needs_only_the_directory() -> None:
    result = translate("ttl: 30\nsynchronous_mode: true\nprimary_stop_timeout: 20\n", data_dir="15/main")
    assert specs(result)["PostgreSQL/db-server"]["replication"] == "Synchronous"
    assert specs(result)["Group/db"]["failover"] == {"stopTimeout": "20s"}


def test_debian_layout_becomes_the_cluster_name() -> None:
    assert database(translate(LOCAL + "  config_dir: /etc/postgresql/15/main\n"))["cluster"] == "15/main"


@pytest.mark.parametrize("tag", ["nofailover: true", "failover_priority: 0"])
def test_member_that_must_not_be_promoted_gets_manual_takeover(tag: str) -> None:
    first, second = specs(translate(LOCAL + f"tags: {{{tag}}}"))["Group/shop-db"]["nodes"]
    assert second == {"name": "n2", "priority": 0, "takeover": "Manual"}
    assert "takeover" not in first


@pytest.mark.parametrize(("mode", "takeover"), [("on", "Manual"), ("off", None)])
def test_nosync_member_is_not_promoted_in_synchronous_mode(mode: str, takeover: str | None) -> None:
    result = translate(LOCAL + "tags: {nosync: true}", dynamic=f"synchronous_mode: {mode}")
    assert specs(result)["Group/shop-db"]["nodes"][1].get("takeover") == takeover


def test_health_checks_keep_their_port_and_certificate() -> None:
    api = "listen: localhost:8443\n  certfile: /etc/p.crt\n  cafile: /etc/ca.crt\n  verify_client: optional"
    result = translate(LOCAL.replace("listen: 0.0.0.0:8008", api) + "tags: {noloadbalance: true}")
    assert database(result)["patroniChecks"] == {
        "port": 8443, "certificateFile": "/etc/p.crt", "addresses": ["127.0.0.1"], "noLoadBalance": ["n2"],
    }  # fmt: skip


def test_priorities_of_all_members_are_kept() -> None:
    result = translate(LOCAL + "tags: {failover_priority: 5}", tags={"n1": {"nofailover": False}})
    assert [node["priority"] for node in specs(result)["Group/shop-db"]["nodes"]] == [1, 5]


def test_scripts_become_commands_with_the_arguments_of_patroni() -> None:
    scripts = "  pre_promote: /opt/fence 'old primary'\n  callbacks: {on_role_change: /opt/role, on_start: /opt/x}\n"
    result = translate(LOCAL + scripts, primary_role="master")
    assert database(result)["after"] == ["pre-promote"]
    assert specs(result)["Command/pre-promote"]["run"]["command"] == ["/opt/fence", "old primary"]
    command = specs(result)["Command/on-role-change"]
    assert command["run"]["command"] == ["/opt/role", "on_role_change", "master", "Shop_DB"]
    assert command["standby"]["command"][2] == "replica"
    assert any("callbacks.on_start" in line for line in result.skipped)


@pytest.mark.parametrize(
    "extra",
    [
        f"  callbacks: {{on_role_change: /opt/role --password {SECRET}}}",
        f"  before_stop: curl https://me:{SECRET}@example.com/",
        f"  parameters: {{archive_command: 'PGPASSWORD={SECRET} x'}}",
        f"other: {{password:{SECRET}}}",
    ],
)
def test_passwords_are_never_printed(extra: str) -> None:
    translate(LOCAL + extra)


def test_unknown_settings_are_reported_with_their_line() -> None:
    assert any(line.startswith("line 13: future: ") for line in translate(LOCAL + "future: 1").skipped)


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (LOCAL + "citus: {group: 0, database: citus}", "import_patroni.citus"),
        (LOCAL + "bootstrap: {dcs: {standby_cluster: {host: dc1}}}", "import_patroni.standby_cluster"),
        (LOCAL + "bootstrap: {dcs: {synchronous_mode: ture}}", "import_patroni.invalid_mode"),
        (LOCAL + "  bin_dir: /usr/pgsql-9.6/bin", "import_patroni.old_version"),
        (LOCAL.replace("/srv/pg/data/", "/var/lib/postgresql/10/main"), "import_patroni.old_data"),
        (LOCAL.replace("/srv/pg/data/", "/var/lib/pgsql/9.6/data"), "import_patroni.old_data"),
        (LOCAL + "  parameters: {unix_socket_directories: ''}", "postgresql.socket_unusable"),
        (LOCAL + "  parameters: {unix_socket_directories: '@pg,/tmp'}", "postgresql.socket_unusable"),
        (LOCAL + "  recovery_conf: {recovery_min_apply_delay: 1h}", "adopt_patroni.delayed"),
        (LOCAL.replace("restapi:", f"restapi:\n  keyfile_password: {SECRET}"), "adopt_patroni.encrypted_key"),
        (LOCAL + f"  pre_promote: fence --password={SECRET}", "import_patroni.pre_promote"),
        (LOCAL.replace("/srv/pg/data/", "data"), "import_patroni.data_dir_required"),
        (LOCAL.replace("Shop_DB", "{{ name }}"), "import_patroni.template"),
        (LOCAL + f"x: *{SECRET}", "import_patroni.invalid_yaml"),
        (LOCAL + "x: &x {y: *x}", "import_patroni.invalid_yaml"),
        (LOCAL.replace("  data_dir", "\tdata_dir"), "yaml.tab"),
        ("[" * 5000, "import_patroni.invalid_yaml"),
        ("- hosts: all", "import_patroni.not_a_mapping"),
    ],
    ids=lambda value: value[-24:],
)
def test_unsupported_clusters_are_refused_with_the_reason(text: str, code: str) -> None:
    with pytest.raises(Refused, match=pattern(code)) as error:
        translate(text)
    assert SECRET not in str(error.value)


def test_aliases_cannot_multiply_the_work() -> None:
    levels = [f"l{n}: &l{n} {{{', '.join(f'k{k}: *l{n - 1}' for k in range(9))}}}" for n in range(1, 15)]
    with pytest.raises(Refused):
        translate("\n".join([LOCAL, "l0: &l0 {a: 1}", *levels]))


def test_service_registration_in_consul_is_reported_on_its_own() -> None:
    result = translate(LOCAL + "consul:\n  host: 192.0.2.1:8500\n  register_service: true\n")
    assert sum(has_message(line, "import_patroni.consul_service") for line in result.skipped) == 1


def on_member(text: str, user: str = "postgres", listen: str = "*", **options: Any) -> ImportResult:
    return translate(text, find_server=lambda name, data_dir: LocalServer(user, listen), **options)


@pytest.mark.parametrize(
    ("listen", "address"),
    [("192.0.2.1:5432", "192.0.2.9/24"), ("127.0.0.1,db1", "192.0.2.9/24"), ("[::]:5432", "192.0.2.9/24"),
     ("0.0.0.0:5432", "2001:db8::9/64")],
)  # fmt: skip
def test_address_on_which_the_server_does_not_listen_is_refused(listen: str, address: str) -> None:
    text = f"{LOCAL}  listen: '{listen}'"
    assert database(translate(text))
    with pytest.raises(Refused, match=pattern("import_patroni.address_not_served")):
        translate(text, address=address)


@pytest.mark.parametrize("listen", ["0.0.0.0:5432", "*:5432", "0.0.0.0", "0.0.0.0,[::]:5432", "192.0.2.1, 192.0.2.9:1"])
def test_address_on_which_the_server_listens_is_imported(listen: str) -> None:
    result = translate(f"{LOCAL}  listen: '{listen}'", address="192.0.2.9/24")
    assert "VirtualIP/shop-db-ip" in specs(result)
    assert has_message("\n".join(result.notes), "import_patroni.needs_nonlocal_bind") == ("192.0.2.9" in listen)


def test_adoption_reports_a_socket_in_the_data_directory_too() -> None:
    result = translate(LOCAL + "  parameters: {unix_socket_directories: .}", find_server=None)
    assert has_message("\n".join(result.notes), "import_patroni.socket_in_data")


def test_change_of_listen_that_patroni_has_not_loaded_does_not_count() -> None:
    with pytest.raises(Refused, match=pattern("import_patroni.address_not_served")):
        on_member(LOCAL + "  listen: 0.0.0.0:5432", listen="192.0.2.1", address="192.0.2.9/24")


def test_outdated_name_of_the_data_directory_is_accepted_if_the_version_is_known() -> None:
    text = LOCAL.replace("/srv/pg/data/", "/var/lib/pgsql/10/data")
    assert database(translate(text + "  bin_dir: /usr/pgsql-15/bin")) == database(on_member(text))


def test_superuser_must_be_named_like_the_owner_of_the_data() -> None:
    text = LOCAL.replace("username: postgres", "username: dba")
    assert has_message("\n".join(translate(text).notes), "import_patroni.other_superuser")
    assert not has_message("\n".join(on_member(text, "dba").notes), "import_patroni.other_superuser")
    with pytest.raises(Refused, match=pattern("import_patroni.other_superuser")):
        on_member(text)


def test_socket_in_the_data_directory_and_a_loopback_address_are_reported() -> None:
    notes = "\n".join(translate(LOCAL + "  listen: 127.0.0.1:5432\n  parameters: {unix_socket_directories: .}").notes)
    assert has_message(notes, "import_patroni.socket_in_data")
    assert has_message(notes, "import_patroni.loopback_only")


@pytest.mark.parametrize(
    "dynamic", [LOCAL, LOCAL + "ttl: 30", "dcs: {synchronous_mode: true}", "Error: No cluster", '{"members": []}']
)
def test_other_file_in_place_of_the_dynamic_configuration_is_refused(dynamic: str) -> None:
    with pytest.raises(Refused, match=pattern("import_patroni.not_dynamic")):
        translate(dynamic=dynamic)


def test_dynamic_configuration_may_have_a_stray_local_setting() -> None:
    assert database(translate(dynamic="synchronous_mode: on\ntags: {nosync: off}"))["replication"] == "Synchronous"
