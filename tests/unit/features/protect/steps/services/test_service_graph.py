"""The links between the services of a machine, and the applications that they form."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import pytest

from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.features.protect.commands import selection
from hasys.features.protect.steps.services.discovery import Application, discover, list_applications
from hasys.features.protect.steps.services.path_selection import PathSelection
from hasys.features.protect.steps.services.processes import ProcessFacts
from hasys.features.protect.steps.services.service_graph import ServiceGraph
from hasys.features.protect.steps.services.service_links import Service, find_links
from hasys.features.protect.steps.services.service_paths import RunningService
from hasys.features.protect.steps.services.service_survey import Survey, _read_sources, split_line
from hasys.features.protect.workflow.protect import Claims
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from tests.support.messages import has_message
from tests.support.surveyed_files import write


def service(unit: str, text: str = "", *, public: int = 0, local: int = 0, **facts: Any) -> Service:
    listeners = [Listener("tcp", port, host) for port, host in ((public, "::"), (local, "127.0.0.1")) if port]
    settings = [(f"/etc/{unit}.conf:{number}", line) for number, line in enumerate(text.splitlines(), 1)]
    return Service(unit, [unit], listeners=listeners, settings=settings, **facts)


def graph(*services: Service) -> ServiceGraph:
    return ServiceGraph({item.unit: item for item in services}, find_links(services, ["n1", "192.0.2.11"]))


def find(
    *services: Service,
    skipped: tuple[str, ...] = (),
    protected: dict[str, str] | None = None,
    stopped: tuple[str, ...] = (),
    follows_links: bool = True,
) -> Application:
    """Discover the application of the first service."""
    running = {
        item.unit: RunningService(UnitStatus({"Id": item.unit}), ProcessFacts(), (), PathSelection())
        for item in services
    }
    survey = Survey(running, graph(*services), stopped)
    return discover(
        [running[services[0].unit].status],
        skipped,
        protected or {},
        survey,
        is_new_group=True,
        follows_links=follows_links,
    )


NGINX = service("nginx", "fastcgi_pass unix:/run/fpm.sock;", public=80)
PHP = service("php-fpm", socket_paths=["/run/fpm.sock"], libraries=["/usr/lib/php/mysqli.so"])
MARIADB = service("mariadbd", local=3306, socket_paths=["/run/db.sock"])
OPEN_MARIADB = service("mariadbd", public=3306)
WORKER = service("worker", connections={3306: "127.0.0.1"})


@pytest.mark.parametrize("first", range(4))
def test_idle_stack_is_found_from_any_of_its_units(first: int) -> None:
    stack = [NGINX, PHP, MARIADB, WORKER]
    application = find(stack.pop(first), *stack, service("other", public=21))
    assert [(item.status["Id"], item.after, item.local_endpoint, item.is_front) for item in application.units] == [
        ("mariadbd", (), "/run/db.sock", False),
        ("php-fpm", (), "/run/fpm.sock", False),
        ("worker", ("mariadbd",), "", False),
        ("nginx", ("mariadbd", "php-fpm"), "", True),
    ]
    assert not application.warnings


@pytest.mark.parametrize(
    ("text", "is_linked"),
    [
        ("proxy_pass http://127.0.0.1:8000/;", True),
        ("server [::1]:8000;", True),
        ("proxy_pass http://unix:/run/app.sock:/a;", True),
        ('SetHandler "proxy:unix:/run/app.sock|fcgi://localhost"', True),
        ("uwsgi_pass unix:///run/app.sock;", True),
        ("worker.a.port=8000\nworker.a.host=localhost", True),
        ("$r->connect('localhost', 8000);", True),
        ("proxy_pass http://127.0.0.1:80001;", False),
        ("proxy_pass http://192.0.2.110:8000;", False),
        ("host = other\nport = 8000", False),
    ],
)
def test_settings_that_name_a_local_server(text: str, is_linked: bool) -> None:
    server = service("app", public=8000, socket_paths=["/run/app.sock"])
    assert bool(graph(service("web", text), server).links) is is_linked


@pytest.mark.parametrize(
    ("text", "is_linked"),
    [
        ("$db = new mysqli('localhost', 'shop');", True),
        ("define('DB_HOST', 'localhost');", True),
        ("dbc_dbtype='mysql'\ndbc_dbserver=''", True),
        ('"ENGINE": "django.db.backends.mysql",', True),
        ("url = mysql://n1:secret@localhost/n1", True),
        ("define('DB_HOST', 'db.example');", False),
        ("adapter: mysql2\nhost: db.example", False),
        ("url = mysql://shop@db.example/shop", False),
    ],
)
def test_open_database_is_included_unless_the_client_names_another_host(text: str, is_linked: bool) -> None:
    application = find(service("web", text, public=80, libraries=PHP.libraries), OPEN_MARIADB)
    assert ("mariadbd" in application.names) is is_linked
    assert not application.obstacles


@pytest.mark.parametrize("text", ["DB_HOST=n1", "url=jdbc:mysql://192.0.2.11:3306/a", "new mysqli('192.0.2.11')"])
def test_database_at_the_machines_own_address_is_an_obstacle(text: str) -> None:
    web = service("web", text, public=80)
    (obstacle,) = find(web, OPEN_MARIADB).obstacles
    assert has_message(obstacle, "protect.link_own_address", unit="web")
    assert not find(web, OPEN_MARIADB, protected={"mariadbd": "db"}).protected  # It is that group's virtual IP.


def test_open_database_stays_alone_with_a_warning_about_its_local_client() -> None:
    application = find(OPEN_MARIADB, WORKER)
    assert application.names == ["mariadbd"]
    assert has_message(application.warnings[0], "protect.client_left", unit="worker")


def test_search_ends_at_skipped_and_protected_units() -> None:
    skipped = find(NGINX, PHP, MARIADB, WORKER, skipped=("mariadbd",))
    protected = find(NGINX, PHP, MARIADB, WORKER, protected={"mariadbd": "db"})
    assert skipped.names == protected.names == ["php-fpm", "nginx"]
    assert has_message(skipped.warnings[0], "protect.server_left", unit="mariadbd")
    assert protected.protected == {"mariadbd": "db"}
    assert protected.protected_servers["php-fpm"] == ["mariadbd"]


@pytest.mark.parametrize(
    ("names", "asks", "has_terminal", "expected"),
    [
        ("nginx", False, True, True),
        ("nginx", True, False, True),
        ("nginx", True, True, False),
        ("nginx mariadb", False, False, False),
        ("", False, False, False),
        ("project", False, False, False),
    ],
)
def test_only_one_unconfirmed_service_stays_alone(
    monkeypatch: pytest.MonkeyPatch, names: str, asks: bool, has_terminal: bool, expected: bool
) -> None:
    monkeypatch.setattr("hasys.features.protect.commands.proposal.can_prompt", lambda: has_terminal)
    monkeypatch.setattr(
        "hasys.features.protect.steps.services.generated.offers.resolve", lambda name: [name] * (name == "project")
    )
    assert selection.is_scripted_service(names.split(), asks=asks) is expected


def test_service_that_stays_alone_knows_what_it_lacks() -> None:
    php = find(PHP, NGINX, MARIADB, protected={"nginx": "web"}, follows_links=False)
    assert (php.names, php.omitted, php.protected) == (["php-fpm"], ["mariadbd"], {"nginx": "web"})
    assert not find(NGINX, PHP, skipped=("php-fpm",), follows_links=False).omitted
    database = find(MARIADB, PHP, follows_links=False)
    assert (database.omitted, database.local_clients, php.local_clients) == ([], ["php-fpm"], [])


def test_local_server_without_a_known_client_is_named() -> None:
    assert has_message(find(NGINX, MARIADB).warnings[0], "protect.unlinked_servers", names="mariadbd")


def test_mail_server_belongs_to_an_application_only_with_mailboxes() -> None:
    web = service("web", "smtp=localhost:25\nimap=localhost:143\nresolver 127.0.0.1:53", public=80)
    others = (service("postfix", public=25, libraries=["/lib/libmariadb.so"]), service("dns", local=53), MARIADB)
    assert graph(web, *others).list_applications() == [["web"]]
    assert graph(web, service("dovecot", public=143), *others).list_applications() == [["web", "dovecot", "postfix"]]


@pytest.mark.parametrize(
    ("setting", "units"),
    [
        ("transport_maps = hash:/var/lib/lists/data/lmtp", ["lists", "postfix"]),
        ("LISTS_HOME=/var/lib/lists", ["lists", "postfix"]),
        ("transport_maps = hash:/var/lib/lists-old/lmtp", ["lists"]),
        ("smtpd_tls_cert_file = /var/lib/lists/host.pem", ["lists"]),
    ],
)
def test_mail_server_belongs_to_the_application_whose_tables_it_reads(setting: str, units: list[str]) -> None:
    lists = service("lists", public=80, directories=["/var/lib/lists"])
    assert graph(lists, service("postfix", setting, public=25)).list_applications() == [units]


def test_units_that_use_each_other_start_in_systemds_order_or_with_the_front_last() -> None:
    web, app = service("web", "localhost:8000", public=80), service("app", "localhost:80", local=8000)
    assert find(app, web).names == ["app", "web"]
    assert find(replace(app, after=["web"]), web).names == ["web", "app"]


def test_shared_data_links_units_without_ordering_them() -> None:
    web, ftp = service("web", public=80, directories=["/var/www"]), service("ftp", directories=["/var/www/a"])
    assert [item.after for item in find(web, ftp).units] == [(), ()]


def test_stopped_service_is_named_unless_it_is_skipped_or_protected() -> None:
    (warning,) = find(NGINX, PHP, stopped=("old", "db", "poller"), skipped=("old",), protected={"db": "db"}).warnings
    assert has_message(warning, "protect.stopped_units", names="poller")


def test_web_server_whose_backend_is_down_gets_the_warning() -> None:
    assert has_message(find(NGINX, stopped=("php-fpm",)).warnings[0], "protect.stopped_units", names="php-fpm")


def test_link_to_another_group_is_a_warning_with_the_merge_command(monkeypatch: pytest.MonkeyPatch) -> None:
    claims, report = Claims({"mariadbd": "db"}, {}), ProposalReport()
    application = find(NGINX, PHP, MARIADB, protected=dict(claims.units))
    monkeypatch.setattr(
        "hasys.features.protect.steps.services.generated.offers.resolve", lambda name: [UnitStatus({"Id": name})]
    )
    monkeypatch.setattr("hasys.features.protect.steps.services.discovery.discover", lambda *_, **__: application)
    monkeypatch.setattr(selection, "_survey_machine", lambda: None)
    assert selection.find_units(["nginx"], "web", (), claims, report, force=False).protected == claims.units
    assert has_message(report.warnings[0], "protect.linked_to_group", command="hasys protect --group db --merge web")


@pytest.mark.parametrize(
    ("protected", "code"), [({}, "protect.only_local_servers"), ({"mariadbd": "db"}, "protect.unit_required")]
)
def test_server_on_loopback_is_named_if_there_is_no_application(
    monkeypatch: pytest.MonkeyPatch, protected: dict[str, str], code: str
) -> None:
    survey = Survey({}, graph(MARIADB, service("postfix", local=25), service("cron")), ())
    monkeypatch.setattr(selection, "_survey_machine", lambda: survey)
    monkeypatch.setattr(selection, "run_with_client", lambda _: Claims(protected, {}))
    with pytest.raises(click.UsageError) as error:
        selection.choose_application((), may_ask=True)
    assert has_message(error.value.message, code)
    assert ("hasys protect mariadbd" in error.value.message) == (not protected)


@pytest.mark.parametrize(
    ("text", "port"),
    [
        ("passdb backend = ldapsam:ldap://127.0.0.1", 389),
        ("uri ldaps://[::1]/", 636),
        ("BROKER_URL=amqp://guest:guest@localhost//", 5672),
        ("url: 'http://localhost/api'", 80),
        ("mqtt_host = localhost", 1883),
        ("[mqtt]\nuser = a\nserver = 127.0.0.1", 1883),
        ("influxdb:\n  host: localhost\nweb:\n  port: 1", 8086),
        ("TS_HOST=localhost\nA=1\nB=2\nC=3\nTS_PORT=8428", 8428),
        ('{\n"port": "8086",\n"a": 1,\n"tls": {\n"b": 2\n},\n"c": 3,\n"hostname": "127.0.0.1"\n}', 8086),
        ("<db>\n<host>localhost</host>\n<a>1</a>\n<b>1</b>\n<port>9000</port>", 9000),
    ],
)
def test_link_needs_no_open_connection_and_no_port_beside_the_host(text: str, port: int) -> None:
    (link,) = graph(service("client", text), service("server", public=port)).links
    assert (link.client, link.endpoint) == ("client", port)


@pytest.mark.parametrize(
    ("text", "port"),
    [
        ("uri ldap://127.0.0.1:3389", 389),
        ("uri ldap://[::1]:3389", 389),
        ("uri ldap://localhost.example", 389),
        ("url = http://localhost:${PORT}/", 80),
        ("root_url = http://localhost/", 80),
        ("http_address = 127.0.0.1", 80),
        ("mqtt_host = localhost\nmqtt_port = 1884", 1883),
        ("mqtt_host = broker.example", 1883),
        ("[a]\nhost = localhost\nx = 1\ny = 1\n[b]\nhost = other\nport = 9000", 9000),
        ('{"host": "localhost"},\n1,\n2,\n{"host": "other", "port": 9000}', 9000),
    ],
)
def test_settings_that_lead_elsewhere_are_no_link(text: str, port: int) -> None:
    assert not graph(service("client", text), service("server", public=port)).links


def test_settings_are_found_in_a_hidden_directory_and_in_one_long_line(tmp_path: Path) -> None:
    flows = [{"id": number, "type": "debug"} for number in range(200)] + [{"hostname": "127.0.0.1", "port": "8086"}]
    write(tmp_path, {".node-red/flows.json": json.dumps(flows), ".cache/a.json": '{"url": "mqtt://localhost"}'})
    settings = [(place, part) for place, line in _read_sources(str(tmp_path)) for part in split_line(line)]
    assert Service("node-red", settings=settings).named_endpoints == {8086: f"{tmp_path}/.node-red/flows.json:1"}


def test_listed_application_is_complete_or_names_its_module() -> None:
    services = (
        service("smbd", "passdb backend = ldapsam:ldap://127.0.0.1", public=445),
        service("slapd", public=389),
        service("nfs-mountd", public=20048),
    )
    running = {
        item.unit: RunningService(UnitStatus({"Id": item.unit}), ProcessFacts(), (), PathSelection())
        for item in services
    }
    listed = list_applications(Survey(running, graph(*services)), (), {})
    assert [(item.units, item.module) for item in listed] == [(("smbd", "slapd"), ""), (("nfs-mountd",), "nfs")]
    assert find(*services).names == ["slapd", "smbd"]


def test_helper_with_only_udp_ports_is_not_the_front() -> None:
    names = Service("nmbd", listeners=[Listener("udp", 137, "::")], directories=["/srv/docs"])
    files = service("smbd", public=445, directories=["/srv/docs"])
    assert graph(names, files).list_applications() == [["smbd", "nmbd"]]
