"""Test how scheduled jobs are found, gated, copied and given back, on directories that stand for two servers."""

import os
import re
import tracemalloc
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.comparison.collector import Collector, GroupRequest
from hasys.comparison.coverage import GroupState
from hasys.comparison.job_inventory import list_jobs
from hasys.comparison.job_usage import find_usage
from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Requirements
from hasys.features.protect.steps.services.job_runs import is_run_of
from hasys.features.protect.steps.services.job_search import find_jobs
from hasys.features.protect.workflow.jobs import build_resource
from hasys.features.protect.workflow.unprotect import describe_group
from hasys.model.compose import unit_of
from hasys.model.crontab import Crontab, mask_secrets
from hasys.model.difference_rules import NodeFact, assess
from hasys.model.errors import Refused
from hasys.model.scheduled_jobs import STAMP_PREFIX, Job, JobPlan, JobScope, is_job_name
from hasys.resources.scheduled_jobs import templates, timers
from hasys.resources.scheduled_jobs.definitions import export_definitions, install_definitions
from hasys.resources.scheduled_jobs.kind_registration import SCHEDULED_JOBS
from hasys.resources.scheduled_jobs.runs import Activity, Runs, name_runs
from hasys.util.files import MAX_TEXT_BYTES, read_regular
from hasys.v1 import objects_pb2 as pb
from tests.support.job_server import GATE, SHOP, Server, add_each_kind
from tests.support.messages import pattern


@pytest.fixture
def n1(tmp_path: Path) -> Server:
    return Server(tmp_path / "n1")


@pytest.fixture
def n2(tmp_path: Path) -> Server:
    return Server(tmp_path / "n2")


@pytest.mark.parametrize(
    ("line", "belongs"),
    [
        ("www-data true", True),
        ("root cd /var/www/shop && php cron.php", True),
        ("root /usr/bin/mysqldump -pX shop | gzip >/backup/$(date +\\%F)", True),
        ("root cd /opt && ./outer.sh", True),
        ("root systemctl reload nginx", True),
        ("root sudo -u www-data php occ", True),
        ("root certbot -q renew", True),
        ("root curl -s http://localhost/tasks", True),
        ("root wget -qO- https://shop.example/wp-cron.php", True),
        ("root curl https://cronitor.example/ping", False),
        ("root mysqldump -h other.example shop", False),
        ("root pg_dump shop", False),
        ("root find /var/log/mysql /var/www2 -delete", False),
        ("root tar cf /backup/all.tar /var", False),
        ("root hasys cluster backup /var/www/cluster", False),
        ("root /opt/loop.sh", False),
    ],
)
def test_job_is_taken_or_listed_as_left(n1: Server, line: str, belongs: bool) -> None:
    n1.install("certbot", {"/usr/bin/certbot": "#!/usr/bin/python3\n"})
    n1.write("/opt/outer.sh", '#!/bin/sh\nBASE=/opt\nsh "$BASE/inner.sh"\n')
    n1.write("/opt/inner.sh", "mariadb-dump shop\n")
    n1.write("/opt/loop.sh", "#!/bin/sh\n# not /var/www\n/opt/loop.sh\n")
    n1.write("/etc/crontab", f"0 1 * * * {line}\n")
    plan = n1.find()
    assert (len(plan.taken), len(plan.left)) == ((1, 0) if belongs else (0, 1))


@pytest.mark.parametrize(
    ("crontab", "script"),
    [
        pytest.param("", "INSERT INTO t VALUES " + "(1,'a')," * 3000, id="commands in one line"),
        pytest.param("", "(env " * 3000, id="wrappers in one line"),
        pytest.param("", f"A=/{'a' * 4000}\n{'$A ' * 4000}", id="references to a long value"),
        pytest.param("".join(f"V{n}=$V{n + 1} $V{n + 1}\n" for n in range(17)), "", id="chained variables"),
        pytest.param("".join(f"V{n}=a\n@reboot root a\n" for n in range(1000)), "", id="variables and jobs"),
    ],
)
def test_small_files_do_not_take_much_memory(n1: Server, crontab: str, script: str) -> None:
    n1.write("/etc/crontab", f"{crontab}@daily root /opt/job.sh $V0\n")
    n1.write("/opt/job.sh", f"#!/bin/sh\n{script}\nmysqldump shop\n")
    machine = Machine(str(n1.root))
    packages = Mock(owner_of=lambda path: "")
    tracemalloc.start()
    try:
        usage = find_usage(machine, packages, list_jobs(machine)[-1])
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert usage.findall(re.compile("mysqldump"))
    assert peak < 5 << 20


def test_script_is_scanned_once_for_all_jobs_and_passes(n1: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    n1.write("/etc/crontab", "".join(f"@daily root /opt/job.sh {number}\n" for number in range(5)))
    n1.write("/opt/job.sh", "#!/bin/sh\nmysqldump shop\n")
    monkeypatch.setattr("hasys.comparison.machine._SETTLE_NANOSECONDS", -1)
    machine, packages, scripts = Machine(str(n1.root)), Mock(owner_of=lambda path: ""), []
    for _ in range(2):
        machine.begin_pass(())
        scripts += [find_usage(machine, packages, job).scripts[1] for job in list_jobs(machine)]
    assert (len(scripts), len(set(scripts))) == (10, 1)


def test_pipe_in_place_of_a_crontab_is_neither_read_nor_replaced(n1: Server) -> None:
    os.mkfifo(n1.files.path("/etc/crontab"))
    assert not n1.files.list_jobs()
    with pytest.raises(OSError, match=pattern("files.not_regular")):
        n1.files.write("/etc/crontab", "")


def test_program_above_the_limit_for_text_is_taken_and_given_back(n1: Server) -> None:
    n1.write(name := "/etc/cron.daily/report", "\x7fELF")
    os.truncate(path := n1.files.path(name), MAX_TEXT_BYTES + 1)
    path.chmod(0o755)
    n1.files.take([name])
    assert [job.name for job in n1.files.list_own_jobs() if not job.line] == [name]
    n1.files.release(None, is_holder=True)
    assert path.stat().st_size == MAX_TEXT_BYTES + 1


def test_program_above_its_own_limit_is_left_in_place(n1: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.resources.scheduled_jobs.job_files.MAX_PROGRAM_BYTES", 1 << 20)
    n1.write(name := "/etc/cron.daily/report", "\x7fELF")
    os.truncate(path := n1.files.path(name), 2 << 20)
    path.chmod(0o755)
    with pytest.raises(OSError, match=pattern("files.too_large")):
        n1.files.take([name])
    assert path.stat().st_size == 2 << 20


@pytest.mark.parametrize("reference", ["$SITE", "${SITE}", "${SITE:?}", "${SITE?not set}"])
def test_job_is_taken_for_the_value_of_a_variable(n1: Server, reference: str) -> None:
    n1.write("/etc/crontab", f'SITE="/var/www"\n0 1 * * * root rm -r {reference}/cache\n')
    assert len(n1.find().taken) == 1


def test_packages_keep_their_housekeeping_and_their_unused_cron_files(n1: Server) -> None:
    files = {
        "/etc/cron.d/poller": "* * * * * root poll\n",
        "/etc/cron.d/fallback": "* * * * * www-data test -d /run/systemd/system || clean\n",
        "/etc/cron.d/poller.dpkg-old": "* * * * * root poll\n",
        "/etc/cron.daily/logs": "#!/bin/sh\ngzip /var/log/shop/*.txt\n",
        "/etc/logrotate.d/shop": "/var/lib/mysql/absent.log /var/log/shop.log {\n}\n",
    }
    n1.install("shop", files)
    assert (n1.find().names, n1.find().left) == (("/etc/cron.d/poller",), ())


def test_jobs_that_no_group_can_have_are_refused(n1: Server) -> None:
    n1.write("/etc/crontab", "5 3 * * * root run-parts /etc/cron.daily\n")
    n1.write("/etc/cron.d/long", f"* * * * * www-data echo {'x' * 980}\n")
    for name, code in (("/etc/crontab", "refused"), ("/etc/cron.d/long", "refused"), ("no.timer", "not_found")):
        with pytest.raises(Refused, match=pattern(f"jobs.{code}")):
            n1.find(add=(name,))
    assert not any(map(is_job_name, ("/etc/cron.d", "/etc/cron.d/../passwd", "/var/spool/cron/crontabs", "-x.timer")))


def test_skipped_line_keeps_its_file_from_being_taken_whole(n1: Server) -> None:
    n1.write("/etc/cron.d/shop", "* * * * * www-data a\n* * * * * www-data b\n")
    first, second = (job.name for job in n1.files.list_jobs())
    assert (n1.find().names, n1.find(skip=(first,)).names) == (("/etc/cron.d/shop",), (second,))


@pytest.mark.parametrize(
    "command", ["mysqldump -pS3", "PGPASSWORD='S3 x' psql", "curl https://a:S3@b/", "curl http://b/?k=S3"]
)
def test_passwords_are_masked(command: str) -> None:
    assert "S3" not in mask_secrets(command)


def test_gate_follows_the_options_of_cronie(n1: Server) -> None:
    n1.write("/var/spool/cron/root", "-1~9 * * * mon -n mysqldump x\n")
    n1.files.take(n1.find().names)
    assert n1.files.read("/var/spool/cron/root") == f"-1~9 * * * mon -n {GATE}mysqldump x\n"


def test_holder_gets_every_file_back_unchanged(n1: Server) -> None:
    add_each_kind(n1)
    before = n1.snapshot()
    for _ in range(2):
        n1.files.take(n1.find().names)
    assert [job.text for job in n1.files.list_jobs() if not job.group] == ["run-parts /etc/cron.daily", "c"]
    assert f"\n5 3 * * * root {GATE}" in n1.files.read("/etc/cron.d/hasys-jobs-shop")
    n1.files.release(None, is_holder=True)
    assert n1.snapshot() == before
    assert "start -- dump.timer" in n1.calls


def test_standby_gets_the_jobs_and_keeps_them_off_after_the_release(n1: Server, n2: Server) -> None:
    add_each_kind(n1)
    n2.add_timer()
    n2.write("/etc/cron.daily/shop", "#!/bin/sh\nolder /var/www\n")
    n1.files.take(n1.find().names)
    for _ in range(2):
        install_definitions(n2.files, export_definitions(n1.files))
    assert n2.files.list_jobs()
    assert {job.group for job in n2.files.list_jobs()} == {"shop"}
    assert export_definitions(n2.files) == export_definitions(n1.files)
    assert n2.quarantined() == ["/etc/cron.daily/shop"]
    n2.files.release(None, is_holder=False)
    assert n2.find().names == ("dump.timer",)
    assert "disable --no-reload --now -- dump.timer" in n2.calls


def test_deleted_jobs_leave_the_standby(n1: Server, n2: Server) -> None:
    add_each_kind(n2)
    n2.files.take(n2.find().names)
    install_definitions(n2.files, export_definitions(n1.files))
    assert n2.files.list_own_jobs() == []
    assert "run-parts /etc/cron.daily" in n2.files.read("/etc/crontab")
    assert "/etc/crontab" in n2.quarantined()


def test_shared_crontab_keeps_the_variables_of_both_sides() -> None:
    def parse(text: str) -> Crontab:
        return Crontab(text, "root", lambda user: "/root")

    wanted = parse("PATH=/opt/bin\n0 1 * * * dump\nMAILTO=dba\n0 2 * * * check\n").jobs
    merged = parse('MAILTO=""\nX=1\n0 3 * * * trim\n0 9 * * * dump').with_jobs("shop", wanted)
    own, *copied, later = parse(f"{merged}0 4 * * * later\n").jobs
    assert [job.meaning for job in copied] == [job.meaning for job in wanted]
    assert own.environment == later.environment == {"MAILTO": '""', "X": "1"}
    assert parse(merged).with_jobs("shop", wanted) == merged


def test_files_from_a_package_upgrade_are_gated_again(n1: Server) -> None:
    add_each_kind(n1)
    n1.files.take(selection := n1.find().names)
    n1.write("/etc/cron.d/shop", "@hourly www-data new\n")
    n1.write("/etc/cron.daily/shop", "#!/bin/sh\nnew\n")
    n1.files.maintain(selection)
    assert n1.files.read("/etc/cron.d/shop") == f"@hourly www-data {GATE}new\n"
    assert n1.files.read("/etc/hasys-jobs/shop/cron.daily/shop") == "#!/bin/sh\nnew\n"
    assert n1.quarantined() == ["/etc/hasys-jobs/shop/cron.daily/shop"]


def test_jobs_move_to_another_group_only_on_request(n1: Server) -> None:
    add_each_kind(n1)
    before, other = n1.snapshot(), n1.open("other")
    other.take(selection := n1.find().names)
    n1.files.maintain(selection)
    assert n1.files.list_own_jobs() == []
    assert n1.find().taken == ()
    n1.files.take(selection)
    other.release(None, is_holder=False)
    n1.files.release(None, is_holder=True)
    assert n1.snapshot() == before


def test_service_of_a_timer_no_longer_starts_at_boot(n1: Server) -> None:
    n1.add_timer()
    n1.write("/etc/systemd/system/multi-user.target.wants/dump.service", "")
    n1.files.take(["dump.timer"])
    n1.files.release(None, is_holder=True)
    assert n1.calls.index("disable -- dump.service") < n1.calls.index("enable --no-reload -- dump.timer dump.service")


@pytest.mark.parametrize(
    ("persistent", "epoch", "reported", "catches_up"),
    [
        ("yes", 5, 0, True),
        ("yes", 7, 5, True),
        ("yes", 7, 0, False),
        ("yes", 7, 7, False),
        ("yes", 9, 5, False),
        ("no", 5, 5, False),
    ],
)
def test_timer_catches_up_only_if_no_other_node_had_the_group(
    n1: Server, persistent: str, epoch: int, reported: int, catches_up: bool
) -> None:
    n1.add_timer(f"OnCalendar=daily\nPersistent={persistent}")
    n1.files.take(["dump.timer"])
    timers.forget_outdated_runs(n1.files, ["dump.timer"], 5, 0)
    n1.write(stamp := f"{STAMP_PREFIX}dump.timer", "")
    os.utime(n1.files.path(stamp), (1, 1))
    timers.forget_outdated_runs(n1.files, ["dump.timer"], epoch, reported)
    timers.prepare_stamp(n1.files, "dump.timer")
    assert (n1.files.path(stamp).stat().st_mtime == 1) == catches_up


def test_rotation_has_the_defaults_but_not_the_logs_of_the_machine() -> None:
    config = templates.rotation_config(
        "shop", "weekly\n/var/log/wtmp {\n monthly\n}\ncreate\ninclude /etc/logrotate.d\nyearly\n"
    )
    assert config.partition("\n")[2].split() == ["weekly", "create", "include", "/etc/hasys-jobs/shop/logrotate.d"]


def test_resource_starts_last_and_no_longer_ignores_an_added_job() -> None:
    objects = [
        pb.Object(delay={"metadata": {"name": name}, "spec": {"after": after}})
        for name, after in (("a", []), ("b", ["a"]))
    ]
    first = build_resource("shop", objects, JobPlan((Job("/etc/crontab:123abc"),), ignored=("x.timer",)))
    second = build_resource("shop", [*objects, first], JobPlan((Job("x.timer"),)), without=["b"])
    assert first.scheduled_jobs.spec.after == ["b"]
    assert second.scheduled_jobs.spec == pb.ScheduledJobsSpec(
        timers=["x.timer"], crontabs=["/etc/crontab"], after=["a"]
    )


def breaking_keys(n1: Server, n2: Server, jobs: tuple[str, ...], ignored: tuple[str, ...] = ()) -> set[str]:
    requirements = Requirements(
        SHOP.units, managed_paths=SHOP.directories, jobs=jobs, ignored_jobs=ignored, has_jobs=True
    )
    return compare(n1, n2, requirements)


def compare(n1: Server, n2: Server, requirements: Requirements) -> set[str]:
    keys, facts = set[str](), {}
    for server in (n1, n2, n1):
        state = GroupState(uid="shop", node=server.root.name, epoch=1, is_running=False)
        request = GroupRequest(requirements, tuple(keys), state)
        result = Collector(Machine(str(server.root)), ()).collect({"shop": request}, b"key")["shop"]
        keys.update(result.discovered)
        facts[server] = {key: NodeFact(state.node, fact.attributes) for key, fact in result.facts.items()}
    return {key for key in keys if (found := assess(key, facts[n1][key], facts[n2][key])) and found.is_breaking}


def test_comparison_reports_edited_deleted_and_new_jobs(n1: Server, n2: Server) -> None:
    add_each_kind(n1)
    n2.add_timer()
    n1.files.take(jobs := n1.find().names)
    install_definitions(n2.files, export_definitions(n1.files))
    assert breaking_keys(n1, n2, jobs) == set()
    n1.write("/etc/crontab", "MAILTO=dba\n" + n1.files.read("/etc/crontab"))
    n1.files.path("/etc/cron.d/shop").unlink()
    for server in (n1, n2):
        server.write("/etc/cron.weekly/new", "#!/bin/sh\ndu /var/www\n")
    edited = {"job:/etc/crontab", "job:/etc/cron.d/shop"}
    assert breaking_keys(n1, n2, jobs) == {*edited, "unprotected-job:/etc/cron.weekly/new"}
    install_definitions(n2.files, export_definitions(n1.files))
    assert breaking_keys(n1, n2, jobs, ("/etc/cron.weekly/new",)) == set()


def test_standby_needs_what_a_job_runs_but_not_what_it_backs_up(n1: Server, n2: Server) -> None:
    n1.write("/etc/cron.d/dump", "@daily root /opt/dump.sh\n")
    n1.write(
        "/opt/dump.sh",
        "#!/bin/sh\n. /etc/dump.env\nnice pack -c /etc/network/interfaces /var/www >/backup/$(date).tar\n",
    )
    n1.write("/usr/local/bin/pack", "#!/bin/sh\n")
    for name in ("/etc/dump.env", "/etc/network/interfaces", "/backup/old.tar"):
        n1.write(name, "x=1\n")
    n1.files.take(jobs := n1.find().names)
    install_definitions(n2.files, export_definitions(n1.files))
    programs = {"program:/opt/dump.sh", "program:/usr/local/bin/pack"}
    assert breaking_keys(n1, n2, jobs) == {*programs, "file:/etc/dump.env", "directory:/backup"}


@pytest.mark.parametrize("name", ["/etc/cron.d/shop", "/etc/cron.d/linked", "/etc/logrotate.d/shop"])
def test_file_that_its_scheduler_distrusts_is_no_job(n1: Server, name: str) -> None:
    add_each_kind(n1)
    assert name in n1.find().names
    n1.files.path(name).chmod(0o664)
    assert name not in n1.find().names


def test_run_is_recognized_under_dash_and_bash(n1: Server) -> None:
    n1.write("/etc/cron.d/shop", "@daily root /opt/dump +\\%F%input\n")
    (job,) = n1.files.list_jobs()
    assert is_run_of(job, ["/bin/sh", "-c", "/opt/dump +%F", ""])
    assert is_run_of(job, ["/bin/bash", "/opt/dump", "+%F", ""])
    assert not is_run_of(job, ["/bin/sh", "-c", f"{GATE}/opt/dump +%F", ""])


def test_job_that_enters_a_container_belongs_to_its_project(n1: Server) -> None:
    config = '{"Name": "/named", "Config": {"Labels": {"com.docker.compose.project": "my-shop"}}}'
    n1.write("/var/lib/docker/containers/1/config.v2.json", config)
    for name in ("my-shop_db_1", "named", "my-shopping-db-1"):
        n1.write(f"/etc/cron.d/{name}", f"@daily root docker exec {name} dump\n")
    plan = find_jobs(JobScope((unit_of("my-shop"),)), root=str(n1.root))
    assert plan.names == ("/etc/cron.d/my-shop_db_1", "/etc/cron.d/named")


def test_parent_and_wildcard_of_a_replicated_directory_count(n1: Server) -> None:
    for name, path in {
        "parent": "/var/www",
        "all": "/var/www/*/logs",
        "other": "/var/www/b",
        "system": "/var/*",
    }.items():
        n1.write(f"/etc/cron.d/{name}", f"@daily root tar c {path}\n")
    n1.write("/etc/logrotate.d/sites", "/var/www/*/logs/*.log {\n}\n")
    plan = find_jobs(JobScope(directories=("/var/www/a",)), root=str(n1.root))
    assert plan.names == ("/etc/cron.d/all", "/etc/cron.d/parent", "/etc/logrotate.d/sites")


def test_advice_for_a_disk_gives_the_jobs_back_before_the_group_is_deleted() -> None:
    group = pb.Group(metadata={"name": "shop"}, spec={"nodes": [{"name": "n1"}]})
    jobs = build_resource("shop", [], JobPlan((Job("x.timer"), Job("/etc/crontab:123abc"))))
    with pytest.raises(
        Refused, match=r"unprotect shop --unit=x\.timer --path=/etc/crontab --yes\n  hasys config delete"
    ):
        describe_group(group, [pb.Object(shared_disk={"metadata": {"name": "disk"}}), jobs])


@pytest.mark.parametrize("crontabs", [[], ["/etc/crontab"]])
def test_skipping_a_job_does_not_make_the_others_breaking(n1: Server, n2: Server, crontabs: list[str]) -> None:
    for server in (n1, n2):
        server.write("/etc/cron.weekly/new", "#!/bin/sh\ndu /var/www\n")
    resource = pb.ScheduledJobs(spec={"ignored": ["x.timer"], "crontabs": crontabs})
    requirements = Requirements(SHOP.units, managed_paths=SHOP.directories) + SCHEDULED_JOBS.requirements(resource)
    assert compare(n1, n2, requirements) == ({"unprotected-job:/etc/cron.weekly/new"} if crontabs else set())


def test_runs_behind_the_gate_are_named(n1: Server) -> None:
    add_each_kind(n1)
    n1.write("/etc/cron.d/dump", "@daily root mysqldump \udcb9\udce9 +\\%F%input\n@daily root mysqldump idle\n")
    for name in ("earlier", "then"):
        n1.write(f"/etc/cron.daily/{name}", "#!/bin/sh\ndu /var/www\n")
    n1.files.take(n1.find().names)
    activity = Activity(
        frozenset({"dump.service"}),
        frozenset({(0, f"{GATE}mysqldump \udcb9\udce9 +%F")}),
        frozenset({"/etc/hasys-jobs/shop/cron.daily/shop"}),
    )
    line = n1.files.crontab("/etc/cron.d/dump").jobs[0]
    expected = ("dump.timer", f"/etc/cron.d/dump:{line.id}", "/etc/cron.daily/shop", "/etc/cron.daily/then")
    assert tuple(name_runs(n1.files.machine, "shop", activity)) == expected
    assert line.split_input()[1] == "input\n"


@pytest.mark.parametrize(
    ("schedule", "minutes"),
    [
        *((schedule, 3) for schedule in ("* * * * *", "minutely", "*-*-* *:*:00", "OnUnitActiveSec=30s")),
        *((schedule, 15) for schedule in ("*/5 * * * *", "*:0/5", "OnBootSec=1min OnUnitInactiveSec=5min")),
        *((schedule, 180) for schedule in ("17 * * * *", "@hourly", "*:09,39", "OnUnitActiveSec=1h")),
        *((schedule, 1440) for schedule in ("30 2 * * *", "* 2 * * *", "@weekly", "Mon *:0/5", "logrotate")),
    ],
)
def test_job_is_endless_after_three_intervals_without_a_break(schedule: str, minutes: int) -> None:
    limit, job = 60.0 * minutes, {"job": schedule}
    runs = Runs().followed_by(job, 0).followed_by(job, limit - 1)
    assert (runs.are_endless(limit - 1), runs.are_endless(limit)) == (False, True)
    assert not runs.followed_by({**job, "dump": "@daily"}, limit).are_endless(limit)
    assert not runs.followed_by({}, limit).are_endless(limit)
    assert not runs.followed_by({}, limit).followed_by(job, limit).are_endless(limit)


def test_release_keeps_the_files_of_the_administrator(n1: Server) -> None:
    add_each_kind(n1)
    for name in ("backup.sh", "notes/todo", "cron.daily/lib/common.sh"):
        n1.write(f"/etc/hasys-jobs/shop/{name}", "mine\n")
    before = n1.snapshot()
    n1.files.take(n1.find().names)
    n1.files.release(None, is_holder=True)
    assert n1.snapshot() == before


def test_crontab_that_cannot_be_read_is_not_replaced(n1: Server, n2: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    add_each_kind(n1)
    n1.files.take(n1.find().names)
    n2.write("/etc/crontab", "@daily root own\n")

    def fail(path: Path, max_bytes: int | None) -> bytes:
        if path == n2.root / "etc/crontab":
            raise OSError("bad sector")
        return read_regular(path, max_bytes)

    monkeypatch.setattr("hasys.resources.scheduled_jobs.job_files.read_regular", fail)
    with pytest.raises(OSError, match="bad sector"):
        install_definitions(n2.files, export_definitions(n1.files))
    assert (n2.root / "etc/crontab").read_text() == "@daily root own\n"
