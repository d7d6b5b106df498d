"""Check the bytes of each step's command and reply against the code of release 0.3.0, in both directions."""

import itertools
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from hasys.api.schema.node_steps import (
    backup_setup_steps,
    backup_steps,
    group_change_steps,
    group_steps,
    job_steps,
    kit_steps,
    notifier_steps,
    preparation_steps,
    restore_steps,
    schedule_steps,
    service_steps,
    settings_steps,
    volume_steps,
)
from hasys.api.schema.node_steps import postgresql_steps as pg
from hasys.api.schema.node_steps.base import STEPS, StepCall, parse_command
from hasys.api.schema.node_steps.replies import read_reply, write_reply
from hasys.model.major_upgrade_steps import Step, StepReport, StepRequest
from hasys.model.manager_protection import ManagerCheck, ManagerProtection
from hasys.model.node_jobs import JobReport
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget
from hasys.model.postgresql_settings import PendingRestart, Setting, SettingSource, SettingsPage
from hasys.model.previous_release import respell_started_command
from hasys.model.replica_rebuild import RebuildRequest
from hasys.model.service_protection import Findings, Handback, Prerequisites, Takeover
from hasys.v1 import objects_pb2 as pb
from tests import ROOT

RELEASE = "5144097a"
LATER_STEPS: set[object] = {
    group_steps.cancel_drill,
    group_steps.inspect_in_drill,
    group_steps.report_facts,
    group_steps.skip_quarantine,
    pg.inspect_entry,
    pg.repair_settings,
    service_steps.check_guest_host,
    service_steps.check_settings,
    service_steps.copied_holds,
    service_steps.find_data_risks,
    service_steps.move_guest,
    service_steps.move_guest_back,
    service_steps.stage_guest,
    service_steps.take_disk,
    service_steps.view_disk,
    volume_steps.reservation,
    volume_steps.resolve_revert,
    volume_steps.accept_revert,
    volume_steps.stage_part,
    volume_steps.commit,
    volume_steps.unreserve,
}
"""The steps that this release does not have."""
LATER_STEPS |= {
    getattr(schedule_steps, name)
    for name in ("take", "list_names", "list_running", "release", "offer", "install", "repeat")
}
LATER_STEPS |= {step for step in STEPS if step.declaration.__module__ == backup_setup_steps.__name__}
LATER_STEPS |= {step for step in STEPS if step.declaration.__module__ == backup_steps.__name__}
LATER_STEPS |= {step for step in STEPS if step.declaration.__module__ == restore_steps.__name__}
LATER_STEPS |= {step for step in STEPS if step.declaration.__module__ == preparation_steps.__name__}
LATER_STEPS |= {
    getattr(group_change_steps, name)
    for name in ("check_paths", "check_replicable", "check_flags", "sample_files", "find_written", "release")
}
LATER_STEPS |= {step for step in STEPS if step.declaration.__module__ == notifier_steps.__name__}
LATER_STEPS |= {settings_steps.check, settings_steps.change}
LATER_STEPS |= {kit_steps.repair, kit_steps.restore_config_files, kit_steps.install_setup}

DRBD, OLD_DRBD = ("r0", "/dev/drbd0"), "resource='r0', device='/dev/drbd0'"
PEER = {"name": "", "state": "Connected", "role": "Secondary", "disk": "UpToDate", "behind": 0, "left": None}
STATE = {"role": "Primary", "disk": "UpToDate", "size": 8, "peers": [PEER]}
HANDBACK, OLD_HANDBACK = Handback("web", "n1", ("n1", "n2")), "Handback('web', 'n1', ('n1', 'n2'))"
MANAGER = ManagerProtection("c", "g", "192.0.2.1", 7443)
FINDINGS, JOB = Findings(("없음",), ("b",)), JobReport(exit_status=0, output="완료\n")
LOCATION: Any = {"stanza": "db", "repository": "/백업", "config": ""}
PAGE, OLD_PAGE = (
    SettingsPage([Setting("a", "값", SettingSource.FILE)]),
    "lambda text: encode_page(decode_page(text)[0])",
)

CALLS: dict[str, tuple[StepCall[Any], object]] = {
    "volume('check', name='v', disk='', size=8, fs='xfs')": (
        volume_steps.check("v", "", 8, "xfs"),
        {"host": "a", "drbd": 9, "minors": [0], "ports": []},
    ),
    "volume('make', text='{}', node='n1')": (volume_steps.make("{}", "n1"), None),
    "volume('first', text='{}')": (volume_steps.first("{}"), None),
    "volume('used', 'bytes', folder='/자료')": (volume_steps.used("/자료"), 7),
    f"volume('state', {OLD_DRBD})": (volume_steps.state(*DRBD), {"down": "no module"}),
    f"volume('connect', 'why', {OLD_DRBD}, tries=1, every=0)": (volume_steps.connect(*DRBD, every=0, tries=1), ""),
    f"volume('let_go', {OLD_DRBD})": (volume_steps.let_go(*DRBD), None),
    f"volume('set_aside', {OLD_DRBD}, folder='', offset=0)": (
        volume_steps.set_aside(*DRBD, "", 0),
        {"done": 1, "size": 2, "image": ""},
    ),
    "volume('quarantine', 'id', group='g', name='v', device='d', image='i')": (volume_steps.quarantine(*"gvdi"), "q"),
    "volume('discard', resource='r0')": (volume_steps.discard("r0"), None),
    f"volume('verify', {OLD_DRBD})": (volume_steps.verify(*DRBD), STATE),
    f"volume('renew', {OLD_DRBD})": (volume_steps.renew(*DRBD), STATE),
    "volume('known', name='v')": (volume_steps.known("v"), {}),
    "volume('may_extend', name='v', node='n1', size=8)": (volume_steps.may_extend("v", "n1", 8), None),
    "volume('extend', name='v', node='n1', size=8)": (volume_steps.extend("v", "n1", 8), None),
    f"volume('grow', {OLD_DRBD})": (volume_steps.grow(*DRBD), {"before": 1, "after": 2}),
    "volume('unmake', 'left', name='v', node='n1', erase=False)": (volume_steps.unmake("v", "n1", False), "/dev/sdb"),
    "service('check', Prerequisites('n1', 'u'), Findings)": (service_steps.check(Prerequisites("n1", "u")), FINDINGS),
    "service('sockets', 'u', tuple[str, ...])": (service_steps.sockets("u"), ["u.socket"]),
    "service('take-over', Takeover('u'))": (service_steps.take_over(Takeover("u")), None),
    f"service('hand-back', {OLD_HANDBACK}, Findings)": (service_steps.hand_back(HANDBACK), FINDINGS),
    f"service('remove-metadata', {OLD_HANDBACK})": (service_steps.remove_metadata(HANDBACK), None),
    f"service('save', {OLD_HANDBACK})": (service_steps.save(HANDBACK), None),
    "service('load', 'web', Handback | None)": (service_steps.load("web"), HANDBACK),
    "service('load', 'new', Handback | None)": (service_steps.load("new"), None),
    "service('forget', 'web')": (service_steps.forget("web"), None),
    f"service('manager-check', ManagerCheck({MANAGER}, 'n1'), Findings)": (
        service_steps.manager_check(ManagerCheck(MANAGER, "n1")),
        FINDINGS,
    ),
    "service('manager-load', None, ManagerProtection | None)": (service_steps.manager_load(), MANAGER),
    f"service('manager-install', {MANAGER})": (service_steps.manager_install(MANAGER), None),
    "service('manager-start', None)": (service_steps.manager_start(), None),
    "service('manager-remove', None)": (service_steps.manager_remove(), None),
    "job('check', 'none')": (job_steps.check(job_steps.NO_JOB), JOB),
    "job('start', 'j', ['env', '--', ''])": (job_steps.start("j", ("env", "--", "")), JOB),
    "job('wait', 'j')": (job_steps.wait("j"), JOB),
    "job('rejoin', 'j', ['n1'])": (job_steps.rejoin("j", ("n1",)), JOB),
    "job('cancel', 'j')": (job_steps.cancel("j"), JOB),
    "job('certificate', 'none')": (job_steps.certificate(job_steps.NO_JOB, ()), JOB),
    f"database('backup-prepare', json.dumps({LOCATION}), 'replace', 'take-over')": (
        pg.backup_prepare("g", "db", LOCATION, True, True),
        {"needs_restart": True, "is_foreign": False, "backups": 0},
    ),
    f"database('backup-check', json.dumps({LOCATION}))": (pg.backup_check("g", "db", LOCATION), None),
    "database('backup-run', 'full')": (pg.backup_run("g", "db", "full"), "20260101-000000F"),
    f"database('list-settings', then={OLD_PAGE})": (pg.list_settings("g", "db", ""), PAGE),
    f"database('list-settings', 'a', then={OLD_PAGE})": (pg.list_settings("g", "db", "a"), PAGE),
    "database('change-settings', 'node', 'a=b=c', 'd', 'e=')": (
        pg.change_settings("g", "db", {"a": "b=c", "d": None, "e": ""}, True),
        None,
    ),
    "database('reload', then=lambda text: PendingRestart.from_json(text).to_json())": (
        pg.reload("g", "db"),
        PendingRestart(("a", "b"), ("b",)),
    ),
    "database('restart')": (pg.restart("g", "db", False), None),
    "database('restart', 'wait-for-limits')": (pg.restart("g", "db", True), None),
    "database(PREPARE_ACTION, encode(RecoveryTarget(name='p')), then=recode(RecoveryResult))": (
        pg.restore_prepare("g", "db", RecoveryTarget(name="p")),
        RecoveryResult("b", "7", 1, "0/1"),
    ),
    "database(COMMIT_ACTION, encode(RecoveryTarget()), then=lambda text: text and 'finished')": (
        pg.restore_commit("g", "db", RecoveryTarget()),
        None,
    ),
    "database(CANCEL_ACTION)": (pg.restore_cancel("g", "db"), None),
    "database(ACTION, *StepRequest(Step.SWITCH, 17, '/a b', True, True).to_arguments(), then=recode(StepReport))": (
        pg.upgrade("g", "db", StepRequest(Step.SWITCH, 17, "/a b", True, True)),
        StepReport(notes=("a",)),
    ),
    "database(ACTION, *StepRequest(Step.FINISH).to_arguments())": (
        pg.upgrade("g", "db", StepRequest(Step.FINISH)),
        StepReport(),
    ),
    "run(*RebuildRequest('g', ('db',), True).to_command())": (
        group_steps.rebuild(RebuildRequest("g", ("db",), True)),
        None,
    ),
    "run('hasys', 'directory', 'compare', 'g')": (group_steps.compare_directories("g"), "two\nlines"),
    "run('hasys', 'drill', 'a', 'b', '--from-backup')": (group_steps.drill(("a", "b"), True), None),
    "run('hasys', 'adopt', 'keepalived', '--describe-node', '--config=/a=b', '--unit=')": (
        service_steps.describe_setup("keepalived", "/a=b", ""),
        "null",
    ),
}
"""A call and its reply, by the expression that makes the same call in old_node_calls.py."""
DRILLS = [
    ("hasys", "drill", *words)
    for count in range(4)
    for words in itertools.product(("web", "--from-backup", "--on", "", "*", "Web"), repeat=count)
]


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    source = tmp_path_factory.mktemp("release")
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", RELEASE, "hasys"])
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
    outputs = {text: write_reply(call.step, reply, as_answer=False) for text, (call, reply) in CALLS.items()}
    outputs |= {f"authorize{command}": "" for command in DRILLS}
    command = [sys.executable, "-P", Path(__file__).with_name("old_node_calls.py")]
    environment = os.environ | {"PYTHONPATH": str(source)}
    return json.loads(subprocess.check_output(command, input=json.dumps(outputs).encode(), env=environment))


def test_every_step_is_compared() -> None:
    assert {call.step for call, _ in CALLS.values()} | LATER_STEPS == set(STEPS)


def test_both_versions_send_the_same_commands_and_read_each_others_replies(old: dict[str, Any]) -> None:
    for expression, (call, reply) in CALLS.items():
        command, output = old[expression]
        command[1:] = respell_started_command(command[1:])
        assert call.command == command
        assert parse_command(command) == call
        assert read_reply(call.step, pb.RunResult(output=output)) == reply, expression


def test_both_versions_take_the_same_commands_for_drills(old: dict[str, Any]) -> None:
    """An operator may request a drill. An agent that did not recognize it would run the command as root."""
    for command in DRILLS:
        call = parse_command(command)
        assert json.loads(json.dumps(call and call.arguments)) == old[f"authorize{command}"][1], command
