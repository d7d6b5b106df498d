"""Fuzz targets for the text that users and applications write on a node. These parsers accept every input."""

import os
from contextlib import chdir, suppress
from pathlib import Path

from hasys.comparison import config_text, local_servers, pins, script_text, user_lookup
from hasys.comparison.examination import References
from hasys.comparison.machine import Machine
from hasys.comparison.packages import Package
from hasys.comparison.software import listing, releases
from hasys.features.protect.steps.preparation.directory_service import add_ldap
from hasys.features.protect.steps.proof import own_address, request_choice, web_sites
from hasys.features.protect.steps.services import path_selection, service_links, service_survey
from hasys.features.protect.steps.services.generated import restart_loops, start_lines
from hasys.model.crontab import Crontab
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from hasys.resources.ocf_promotable import redis
from hasys.resources.postgresql import distribution_unit, environment_file
from hasys.resources.postgresql.atomic_file_io import with_blocks_of
from hasys.resources.postgresql.configuration import file_set, merging, syntax
from hasys.resources.read_budget import MAX_LINES
from hasys.resources.scheduled_jobs import templates
from tests.fuzz import scratch
from tests.integration.comparison.machines import Node
from tests.support.job_server import Server

JOBS = [
    b'D="/opt"\nHOME=/srv\n*/5 * * * * root cd $D && sudo -u app ./job.sh -pX%in\n@reboot root su - app -c "job &"\n',
    b"#!/bin/sh\nB=/opt\ncd $B\n. /etc/app.conf\ncurl http://a:b@localhost:80/cron?k=1\nsystemctl reload a@b\n",
    b"run() { job; }\nwhile true; do run || sleep 9; if [ $? -eq 0 ]; then break; fi; sleep 2m; done # x\n",
    b"weekly\n/var/www/*.log /var/log/[ab] {\n postrotate\n kill ${P}\n  endscript\n}\ninclude /etc/logrotate.d\n",
    b"[Timer]\nOnCalendar=daily\n[Service]\nUser=app\nExecStart=-/opt/job.sh \\\n %n\nEnvironmentFile=-/etc/app\n",
]
SETTINGS = [
    b"Package: a* src:app\nPin: version 1.*\nPin-Priority: 1001\n\n# x\nPackage: *\nPin: release a=stable\n",
    b"server {\n server_name a.example;\n location /app { proxy_pass http://127.0.0.1:3306; } # x\n}\n",
    b"root /srv;\ninclude conf.d/*.conf;\nAlias /a /srv/a\na.example {\n",
    b"# hasys begins\nport = 1\n# hasys ends\ndata = '/srv/a b\\101' # x\nhost all @admins 192.0.2.1/32 trust\n",
    b'<!-- x --><title>Shop 1</title>\n<db host="localhost" port="3306" url="mysql:///run/a.sock"/>\n',
    b'[mqtt]\nhost = localhost\nurl: ldap://a:b@[::1]/\n[{"hostname":"127.0.0.1","tls":{},"port":"8086"}]\n',
]
INCLUDES = [
    b"port = 1\ninclude_dir 'conf.d'\ninclude '../a.conf'\ninclude_if_exists = '/etc/a\\0'\ninclude_dir '.'\n",
    b'local all @admins,@conf.d/a.conf peer # x\ninclude_dir "conf.d"\n',
    b'dir "a b"\ninclude *.conf\nrequirepass x\nappendonly yes\nPGDATA="/srv/a b" # x\n',
]
PROGRAMS = [
    b"/usr/bin/env PATH=/opt/a/bin:. nice -n 5 python3 -m a.b -cp lib/*:../a.jar main.js 'x y'",
    b'a/__init__.py,sha256=x,1\n"a,b.py",,\n../../../bin/a,,\na-1.dist-info/RECORD,,\n',
    b'#!/usr/bin/env -S python3 -u\n{"version": "1.0.0", "dependencies": {"@a/b": "1"}}\n/opt/a/src\n',
    b'#!/bin/sh\ncd "$(dirname "$0")"\n. ./start\nA=${A:-$(cd /opt/a && pwd)}\nexec "$A/start" `id` 2>&1 | cat\n',
    b"ref: refs/heads/a\n",
]


def scheduled_jobs(data: bytes) -> None:
    """Use the input as a crontab, a script, a unit and logrotate rules, and check that a gate changes no job."""
    scratch.path("server/var/lib/dpkg/status").unlink(missing_ok=True)  # Each new server appends to it.
    text, server = os.fsdecode(data), Server(scratch.path("server"))
    server.write("/etc/crontab", "@daily root /opt/job.sh\n")
    server.add_timer(text, text)
    for name in ("/etc/cron.d/job", "/opt/job.sh", "/etc/logrotate.d/job"):
        server.write(name, text)
    server.find()
    templates.rotation_config("shop", text)
    crontab = Crontab(text, "", "/home/{}".format)
    gated = Crontab(crontab.rewrite(lambda job: job.render("shop")), "", crontab.home_of)
    assert [(job.id, job.meaning, job.split_input()) for job in gated.jobs] == [
        (job.id, job.meaning, job.split_input()) for job in crontab.jobs
    ]


def start_scripts(data: bytes) -> None:
    """Use the input as rc.local, as a crontab and as the script that repeats a program."""
    files = [scratch.path(name) for name in ("rc.local", "crontab")]
    for file in files:
        file.write_bytes(data)
    for line in start_lines.list_lines(map(str, files)):
        assert line.does_one_thing in (True, False)
        start_lines.expand(line).rate(("php", "job"), "/opt")
    restart_loops.parse_pause(os.fsdecode(data), "job")


def application_settings(data: bytes) -> None:
    """Use the input as a configuration file of any syntax, and as a page of the application."""
    text, file = data.decode(errors="replace"), scratch.path("settings.xml")
    file.write_bytes(data)
    References.of(config_text.significant_lines(text))
    script_text.script_lines("a.sh", text)
    for name in ("nsswitch.conf", "nslcd.conf"):
        scratch.path("lookup/etc").mkdir(parents=True, exist_ok=True)
        scratch.path(f"lookup/etc/{name}").write_bytes(b"passwd: ldap\n" + data)
    user_lookup.describe(machine := Machine(str(scratch.path("lookup"))))
    user_lookup.is_served_here(machine, ())
    assert "ldap" in add_ldap(text, ["passwd"])
    settings = path_selection.read_settings(file, file.name)
    database = service_links.Service("db.service", ("mysqld",), listeners=(Listener("tcp", 3306, "0.0.0.0"),))
    service_links.find_links([service_links.Service("app.service", settings=settings), database], ("n1",))
    own_address.find_address_mentions([str(file)], ["192.0.2.1"])
    web_sites.parse_web_sites(web_sites.read_configuration(str(file.parent), file.name))
    request_choice.find_marker([data])
    environment_file.parse_variables(text)
    preferences = scratch.path(f"node{pins.APT_PREFERENCES}")
    preferences.parent.mkdir(parents=True, exist_ok=True)
    preferences.write_bytes(data)
    pins.describe_pins(Machine(str(scratch.path("node"))), Package("app", "1", "app"))
    for line in syntax.split_lines(text):
        path_selection.find_paths(line)
        list(service_survey.split_line(line))
        list(local_servers.find_endpoints(line))
        syntax.parse_assignment(line)
        syntax.find_rule_includes(line)


def database_settings(data: bytes) -> None:
    """Use the input as each configuration file of PostgreSQL and Redis, so that the files include each other."""
    text, names = os.fsdecode(data), (file_set.MAIN, file_set.AUTO, file_set.HBA, file_set.IDENT)
    layout = file_set.Layout({name: Path("/etc/pg", name) for name in names})
    files = dict.fromkeys(
        (*names, "admins", "a.conf", "conf.d/a.conf"), file_set.ConfigFile(file_set.FileKind.SETTINGS, text)
    )
    own = file_set.collect(layout, file_set.MemorySource(files))
    assert len(own.lines) <= MAX_LINES
    merging.describe_changes(layout, files, merging.merge(layout, files, own, ("port",)).file_set.files)
    with_blocks_of(text, text)
    scratch.path("redis").mkdir(exist_ok=True)
    (file := scratch.path("redis/redis.conf")).write_bytes(
        data.replace(b"/", b"")
    )  # No include may leave the directory.
    distribution_unit.read_environment(UnitStatus({"EnvironmentFiles": f"{file} (ignore_errors=no)"}))
    with chdir(file.parent), suppress(OSError):
        redis.list_data_files({"config": str(file)})


def unpackaged_programs(data: bytes) -> None:
    """Use the input as a unit's command, as the script that it starts, and as the files of npm, pip and Git."""
    assert not any(name.startswith("/") or ".." in name.split("/") for name in listing.parse_record(data))
    node, text = Node(scratch.path("programs"), "n1", "192.0.2.1"), data.decode(errors="replace")
    site, package = "/usr/local/lib/python3.11/dist-packages", "/usr/local/lib/node_modules/a"
    commands = ("python3.11 /opt/a/main.py", f"{package}/main.js", "/opt/a/venv/bin/python", text)
    node.write("/lib/systemd/system/app.service", "".join(f"ExecStart={command}\n" for command in commands))
    for path in (
        "/usr/bin/python3.11", "/opt/a/main.py", "/opt/a/venv/bin/python", f"{package}/main.js",
        f"{package}/package.json", f"{site}/a-1.dist-info/RECORD", "/opt/a/venv/lib/python3.11/site-packages/a.pth",
    ):  # fmt: skip
        node.write(path, text, 0o755)
    node.write("/opt/a/venv/pyvenv.cfg", text)
    node.collect()
    node.write("/lib/systemd/system/b.service", "[Service]\nEnvironmentFile=/opt/a/start\nExecStart=/opt/a/start\n")
    for name in ("start", ".git/HEAD", ".git/packed-refs"):
        node.write(f"/opt/a/{name}", text, 0o755)
    for name in ("app.service", "b.service", "b.service:commit"):
        releases.read_release(Machine(str(node.root)), name)
