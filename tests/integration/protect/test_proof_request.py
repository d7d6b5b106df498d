"""Tests for choosing the request of a proof, against a local web server, and for the warnings about settings."""

import os
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from hasys.features.protect.steps.proof.activity import ActivityMeter, is_reached
from hasys.features.protect.steps.proof.monitor import build_monitor, choose_request
from hasys.features.protect.steps.proof.own_address import find_address_mentions
from hasys.features.protect.steps.proof.redis_durability import check_redis
from hasys.features.protect.steps.proof.remote_backends import parse_peers
from hasys.features.protect.steps.proof.request_choice import RequestChooser, encode_url, find_marker
from hasys.features.protect.steps.proof.risky_settings import check_tomcat, judge_mysql
from hasys.features.protect.steps.proof.web_sites import WebSites, parse_web_sites, read_configuration
from hasys.model.errors import Refused
from hasys.model.service_protection import Listener
from hasys.monitors.base import CheckContext
from hasys.monitors.check_factory import CheckFactory, with_defaults
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


class Site(BaseHTTPRequestHandler):
    """A static default page, and a wiki at the host wiki.example."""

    def do_GET(self) -> None:
        port, status, headers, body = self.server.server_port, 404, {}, ""
        self.server.paths.append(self.path)
        self.server.work["web"][1] += 1
        targets = {
            "/wiki/": f"http://wiki.example:{port}/wiki/Main;jsessionid=1?lang=ko&state=0123456789abcdef0123",
            "/sso/": "https://login.example/",
            "/new/": "/new/install.php",
            "/loop/": "/loop/",
        }
        if self.headers["Host"] == "tls.example:8443":  # As nginx does with "error_page 497".
            status, headers = 302, {"Location": "https://tls.example/"}
        elif self.path == "/":
            status, headers, body = 200, {"Last-Modified": "then", "ETag": "1"}, "<title>It works</title>"
        elif self.path in targets:
            status, headers = 302, {"Location": targets[self.path]}
        elif (self.headers["Host"], self.path) == (f"wiki.example:{port}", "/wiki/Main?lang=ko"):
            self.server.work["database"][1] += 1
            status, body = 200, f"<title>({len(self.server.paths)}) Office wiki</title>"
        elif self.path == "/index.php":
            status, body = 200, "<?php echo 'Shop';"
        elif self.path == "/login":
            status, headers = 200, {"Set-Cookie": f"session={len(self.server.paths)}; Path=/"}
            self.server.cookies.append(self.headers["Cookie"])
        self.send_response_only(status)
        for header in headers.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body.encode())


@pytest.fixture
def server() -> Iterator[HTTPServer]:
    with HTTPServer(("127.0.0.1", 0), Site) as server:
        server.paths, server.work = [], {unit: {1: 0} for unit in ("web", "database", "worker")}
        server.cookies = []
        meter = ActivityMeter(dict.fromkeys(server.work, list))
        meter._read = lambda: {unit: dict(times) for unit, times in server.work.items()}
        server.chooser = RequestChooser("127.0.0.1", [server.server_port], meter, {})
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def test_page_that_reaches_the_database_wins_over_the_default_page(server) -> None:
    request = server.chooser.search(WebSites(("shop.example",), ("/sso/", "/loop/", "/new/", "/gone/", "/wiki/")), 3)
    assert request.url == f"http://wiki.example:{server.server_port}/wiki/Main?lang=ko"
    assert (request.status, request.contains, request.reaches) == (200, "Office wiki", ("web", "database"))
    assert "/new/install.php" not in server.paths


def test_unit_that_owns_the_port_is_reached_whatever_its_cpu_time_shows(server, monkeypatch) -> None:
    # A JVM compiles and collects garbage during the pauses, which hides the cost of a request.
    monkeypatch.setattr(ActivityMeter, "_read", lambda _: {"java": {}, "db": dict(server.work["database"]), "idle": {}})
    monkeypatch.setattr("hasys.features.protect.steps.proof.monitor.list_unit_processes", list)
    units, port = {"java": [os.getpid()], "db": [], "idle": []}, server.server_port
    request = choose_request(units, [Listener("tcp", port, "127.0.0.1")], [], f"http://wiki.example:{port}/wiki/")
    assert request.reaches == ("db", "java")


def test_static_page_is_reported_as_such_and_may_change(server) -> None:
    request = server.chooser.search(WebSites(("shop.example",)), 3)
    assert (request.is_static, request.contains, request.reaches) == (True, "", ("web",))


@pytest.mark.parametrize(("host", "url"), [("shop.example", "http://shop.example:8443/"), ("tls.example", None)])
def test_plain_http_is_found_on_a_port_that_usually_has_tls(server, monkeypatch, host: str, url: str | None) -> None:
    # Port 8443 may be in use, so send every connection to the test's server.
    connect = socket.socket.connect
    monkeypatch.setattr(socket.socket, "connect", lambda sock, _: connect(sock, server.server_address))
    request = RequestChooser("127.0.0.1", [8443], ActivityMeter({}), {}).search(WebSites((host,)), 1)
    assert (request and request.url) == url


def test_url_that_does_not_work_before_protection_is_refused(server) -> None:
    with pytest.raises(Refused, match="404"):
        server.chooser.examine(f"http://shop.example:{server.server_port}/typo")


@pytest.mark.anyio
@pytest.mark.parametrize(("proof", "cookies"), [({}, [None, "session=1"]), (None, [None, None])])
async def test_proof_keeps_its_session(server, proof: dict | None, cookies: list[str | None]) -> None:
    spec = mpb.MonitorSpec(http={"url": f"http://127.0.0.1:{server.server_port}/login"}, proof=proof)
    check = CheckFactory().create(with_defaults(spec), CheckContext("shop", "proof", None, None))
    assert [(await check.run()).ok for _ in cookies] == [True, True]
    assert server.cookies == cookies


@pytest.mark.anyio
async def test_page_that_php_has_not_run_proves_nothing(server) -> None:
    spec = mpb.MonitorSpec(
        http={"url": f"http://127.0.0.1:{server.server_port}/index.php", "contains": "Shop"}, proof={}
    )
    check = CheckFactory().create(with_defaults(spec), CheckContext("shop", "proof", None, None))
    assert (await check.run()).error.code == "check.php_source"


def test_korean_url_is_encoded() -> None:
    assert encode_url("http://한국.example:81/가?a=%20#top") == "http://xn--3e0b707e.example:81/%EA%B0%80?a=%20"


@pytest.mark.parametrize(
    ("bodies", "marker"),
    [
        (["<title>monitoring.example: Zabbix 6</title>"], "Zabbix"),
        (["<TITLE>업무 포털 &amp; 2</TITLE>"], "업무 포털"),
        (['{"status": "up"}'], '"status": "up"'),
        (['{"time":1,"healthy":true}'], '"healthy":true'),
        (['{"items": []}'], '"items"'),
        (["red, orders: 1", "blue, orders: 2"], "orders"),
        ([""], ""),
    ],
)
def test_marker_is_stable_and_does_not_name_the_node(bodies: list[str], marker: str, monkeypatch) -> None:
    monkeypatch.setattr(socket, "gethostname", lambda: "monitoring")
    assert find_marker([body.encode() for body in bodies]) == marker


def test_unrelated_load_is_not_taken_for_the_request() -> None:
    assert is_reached([5, 6, 5, 7], [0, 90, 1, 0])
    assert not is_reached([50, 60, 40, 70], [55, 45, 65, 30])
    assert not is_reached([0, 0], [0, 0])


def test_sites_come_from_the_included_files(tmp_path: Path) -> None:
    (tmp_path / "on").mkdir()
    (tmp_path / "webapps/erp").mkdir(parents=True)
    (tmp_path / "main.conf").write_text("IncludeOptional on/*.conf\ninclude main.conf;\n# Alias /old /srv\n")
    (tmp_path / "on/a.conf").write_text('ServerName http://a.example:80\nScriptAlias /rt /x\n<Location "/cron.php">\n')
    (tmp_path / "on/b.conf").write_text("server { server_name _ *.x b.example; location ^~ /shop/ { } location ~ /x {")
    sites = parse_web_sites(read_configuration(str(tmp_path), "main.conf"), [tmp_path])
    assert sites == WebSites(("a.example", "b.example"), ("/rt/", "/shop/", "/erp/"))


def test_monitor_without_a_request_repeats_the_check_but_only_alerts() -> None:
    own = pb.Monitor(metadata={"name": "db-answers"}, spec={"tcp": {"port": 1}, "action": "Restart", "restart": {}})
    spec = build_monitor("db", [pb.Object(monitor=own)], None, automatic=True).spec
    assert (spec.tcp.port, spec.action, spec.HasField("restart")) == (1, mpb.MonitorSpec.Alert, False)


def test_peers_of_open_and_closed_connections() -> None:
    output = (
        "ESTAB 0 0 [::ffff:192.0.2.11]:4000 [::ffff:192.0.2.9]:5432 uid:33 ino:77 sk:1\n"
        "TIME-WAIT 0      0   192.0.2.11:4001   192.0.2.9:3306 timer:(timewait,59sec,0) ino:0 sk:2\n"
    )
    assert list(parse_peers(output)) == [("192.0.2.9", 5432, 77), ("192.0.2.9", 3306, 0)]


def codes(risks) -> list[str]:
    return [risk.problem.code.removeprefix("risk.") for risk in risks]


def test_database_settings(tmp_path: Path) -> None:
    assert codes(judge_mysql("db", [["1", "1"]], [], [])) == []
    rows = [["2", "0"], ["MyISAM", "shop", "a"], ["MEMORY", "shop", "b"]]
    assert codes(judge_mysql("db", rows, [], [])) == ["loses_commits", "loses_commits", "myisam", "memory_tables"]
    assert codes(check_redis("cache", "", [], ["/var/log/redis.log"])) == ["no_aof"]
    for value, expected in (("everysec", ["loses_commits"]), ("always", [])):
        (tmp_path / "redis.conf").write_text(f"appendonly yes\nappendfsync {value}\n")
        assert codes(check_redis("cache", f"redis-server {tmp_path}/redis.conf", [], ["/a.aof"])) == expected


def test_tomcat_sessions(tmp_path: Path) -> None:
    valve = '<Valve className="org.apache.catalina.valves.PersistentValve"/>'
    (tmp_path / "conf").mkdir()
    for text, expected in ((f"<!--\n{valve} -->", ["tomcat"]), (valve, [])):
        (tmp_path / "conf/context.xml").write_text(text)
        assert codes(check_tomcat("tomcat", tmp_path)) == expected


def test_own_address_in_the_configuration(tmp_path: Path) -> None:
    (tmp_path / "access.log").write_text("192.0.2.11")
    (tmp_path / "wp-config.php").write_text("// 192.0.2.11\n$a = '192.0.2.110';\n$b = 'http://192.0.2.11:80/';\n")
    assert find_address_mentions([str(tmp_path)], ["192.0.2.11"]) == {"192.0.2.11": [f"{tmp_path}/wp-config.php:3"]}
