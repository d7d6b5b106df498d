"""Pin the strings that look like prose but are stored, or are compared by another process that may be older.

The expected values are those of commit 72836f7e. Never change one: add a new token instead.
"""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hasys.api.client.caller_certificate_identity import MANAGER, NODE, Caller
from hasys.api.client.impersonation import UserIdentity
from hasys.api.schema.errors import REASON
from hasys.api.schema.unfinished_commands import GROUP_CHANGE
from hasys.cli.commands import maintenance
from hasys.cli.lazy_group import _exit
from hasys.comparison.job_inventory import group_of_placeholder
from hasys.directories.protocol.resync_queue import BACKED_UP_REASON
from hasys.directories.storage.file_access_by_id import DISK_ERROR_PREFIX
from hasys.features.protect.steps.services.generated.unit_files import HEADER
from hasys.features.protect.workflow import proof
from hasys.guard import restored_ruleset_detection
from hasys.guard.watchdog import WatchdogManager
from hasys.lease.wire import DISK_FAILURE_PREFIX, GuardHealth
from hasys.manager.history.availability_calculation import _is_user_action
from hasys.manager.notifications.outbox import SILENCED
from hasys.manager.notifications.recommended_actions import fill_placeholders
from hasys.manager.outages.tracker import NO_MAJORITY, NOT_OBSERVED
from hasys.model import compat, drbd_volume_config, message_codes
from hasys.model.crontab import Crontab
from hasys.model.database_replica_record import SLOT_NOT_COPIED
from hasys.model.in_sync_set import NO_TIMELINE, RESYNCING
from hasys.model.mount_table import PROCESSES_LINE
from hasys.model.network_faults import LARGE_PACKETS_LOST, LostTraffic, PathFault
from hasys.model.operation_requests import COMMAND_FILE_REASON
from hasys.model.preparation import CRON_PLACEHOLDER
from hasys.node.installation import unit_files
from hasys.node.supervision.shutdown_drain import DRAIN_REASON
from hasys.placement.decision import Event
from hasys.placement.operations import DRILL_COMMAND_PREFIX
from hasys.resources.dns_name import dns_query_and_update_client
from hasys.resources.load_balancer.driver import DRAINING_MESSAGE
from hasys.resources.postgresql import control_data, remote_primary_queries, settings
from hasys.resources.postgresql.slots import inventory, slot
from hasys.resources.scheduled_jobs import job_files, templates
from hasys.resources.scheduled_jobs.driver import GATE_MODULE
from hasys.resources.systemd_unit.unit_checks_and_drop_in import render_drop_in
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql import restore


@pytest.mark.parametrize(
    ("token", "expected"),
    [
        (BACKED_UP_REASON, "the file is set aside first"),
        (COMMAND_FILE_REASON, "command file "),
        (NO_TIMELINE, "own"),
        (DISK_ERROR_PREFIX, "the disk answers"),
        (DISK_FAILURE_PREFIX, "disk: "),
        (DRAINING_MESSAGE, "it drains"),
        (DRAIN_REASON, "shutdown"),
        (settings._SPEC_MARKER, "# Required by the spec of the resource:\n"),
        (DRILL_COMMAND_PREFIX, "hasys drill "),
        (LARGE_PACKETS_LOST, "any address with large packets"),
        (NOT_OBSERVED, "the manager did not observe the cluster"),
        (RESYNCING, "it is brought up to date"),
        (SILENCED, "silenced"),
        (compat.NO_MAJORITY, "no majority: "),
        (compat.OUTAGE_WITHOUT_MAJORITY, "the cluster has no majority"),
        (NO_MAJORITY, "the cluster has no majority"),
        (control_data.PLACEHOLDER_REASON, "not used here"),
        (drbd_volume_config._PLAN_PREFIX, "# plan: "),
        (drbd_volume_config.SPLIT_BRAIN, "split brain"),
        (settings._START_CONF_MARKER, "# hasys starts and stops this cluster"),
        (settings._WAS_MANUAL, "# previous mode: manual\n"),
        (inventory._COMMENT_PREFIX, "hasys slots: "),
        (slot.MEMBER_PREFIX, "hasys_member_"),
        (remote_primary_queries.RELEASE_REQUEST_PREFIX, "hasys leaves: "),
    ],
)
def test_token_is_unchanged(token: str, expected: str) -> None:
    assert token == expected


def test_codes_are_unchanged() -> None:
    assert {*message_codes.Code} >= {
        "CertificateExpiring",
        "PathFault",
        "AdministratorOnly",
        "NotAMember",
        "UnknownKind",
    }
    assert (message_codes.SAME, message_codes.DIFFERENT) == ("same", "different")
    assert (REASON, PROCESSES_LINE) == ("hasys-reason", '{"processes": true}')


@pytest.mark.parametrize(
    ("token", "fault"),
    [
        ("10.0.0.2", PathFault("10.0.0.2")),
        ("fd00::2 with large packets", PathFault("fd00::2", LostTraffic.LARGE_PACKETS)),
        ("10.0.0.2 UDP port 7413", PathFault("10.0.0.2", LostTraffic.DATAGRAMS, "7413")),
        ("any address with large packets", PathFault("any address", LostTraffic.LARGE_PACKETS)),
    ],
)
def test_path_fault_is_written_and_parsed_as_stored(token: str, fault: PathFault) -> None:
    assert (str(fault), PathFault.parse(token)) == (token, fault)


@pytest.mark.parametrize(("timeout", "token"), [(10, "watchdog0 10s"), (2.5, "watchdog0 2.5s"), (0, "none")])
def test_leader_parses_watchdog_timeout_that_guard_writes(timeout: float, token: str) -> None:
    """The leader waits for this timeout before it gives the node's disk to another node."""
    watchdog = WatchdogManager.__new__(WatchdogManager)
    watchdog._settings = cast(Any, SimpleNamespace(device=Path("/dev/watchdog0")))
    watchdog._device = cast(Any, SimpleNamespace(timeout=timeout, identity="i6300ESB timer") if timeout else None)
    watchdog._softdog = None
    assert watchdog.name == token
    assert GuardHealth(armed=True, watchdog=token).watchdog_timeout == timeout


def test_actors_are_unchanged() -> None:
    assert Event.__dataclass_fields__["actor"].default == "controller"
    assert Caller(NODE, "n1").actor == "agent/n1"
    assert Caller(MANAGER, "office", user=UserIdentity("kim")).actor == "kim via office"
    assert [_is_user_action(pb.Event(actor=actor)) for actor in ("controller", "agent/n1", "kim")] == [
        False,
        False,
        True,
    ]


def test_error_of_a_command_begins_with_program_name(capsys: pytest.CaptureFixture[str]) -> None:
    """The volume workflow removes this prefix from the output of a step that ran on another node."""
    with pytest.raises(SystemExit):
        _exit(1, "xyzzy")
    assert capsys.readouterr().err == "hasys: xyzzy\n"


def test_placeholders_in_advice_are_unchanged() -> None:
    event = pb.Event(node="n1", regarding=pb.Key(kind="Group", name="web"))
    assert fill_placeholders("run GROUP NODE", event) == "run web n1"


def test_markers_in_other_systems_are_still_recognized() -> None:
    assert unit_files._HEADER.match("# Written by hasys (0a1b2c), anew at each upgrade\n")
    assert dns_query_and_update_client._STAMP.fullmatch("hasys: history=1 epoch=2 node=n1")
    assert restored_ruleset_detection._RECORD.search('comment "hasys origin boot 7"')


def test_drop_in_names_its_group_in_the_form_that_its_removal_recognizes() -> None:
    assert " the group web decides " in render_drop_in("web", "web.service.d/hasys.holder", "", [])


def test_stored_names_of_unfinished_commands_are_still_recognized() -> None:
    assert GROUP_CHANGE == "hasys protect --group"
    assert maintenance._OWN_REASON == "hasys maintenance on"
    assert proof._REASON == "proof of protection"
    assert restore._REASON == "hasys postgresql restore"


def test_header_of_generated_units_is_unchanged() -> None:
    assert HEADER == "# Generated by 'hasys protect'.\n"


def test_marks_of_scheduled_jobs() -> None:
    (line,) = Crontab("0 3 * * * shop /etc/hasys-jobs/web/gate || exit 0; true\n", "", str).jobs
    assert (line.group, line.id) == ("web", "6e0e31")
    assert group_of_placeholder("# hasys moved this file to /etc/hasys-jobs/web/cron.daily/x\n") == "web"
    assert templates.owner_mark("web") == "# Made by hasys for the jobs of group web. "
    assert (
        CRON_PLACEHOLDER == "# hasys has installed this package on a Standby, where its scheduled jobs must not run.\n"
    )
    assert job_files._LINK_NOTE == "# hasys made this copy in place of a link to "
    assert GATE_MODULE == "hasys.resources.scheduled_jobs.gate"  # An older agent starts it by this name.


def test_leader_recognizes_a_slot_that_a_standby_is_about_to_copy() -> None:
    assert SLOT_NOT_COPIED == "the slot has not been copied yet"
