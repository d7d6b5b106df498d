"""The ordinary events in the life of a cluster. Each step causes one, and returns what hasys must then tell."""

import signal
import sys
from collections.abc import Callable

from hasys.lab.shell import until
from hasys.lease.last_node import ABSENCE_SECONDS
from tests.e2e.story.comparison import Effect, Incident, Route
from tests.e2e.story.stage import ALERT_MONITOR, FAULT_FILE, GROUP, HANG_MONITOR, PROGRAM, Stage
from tests.support.lab.environment import pause
from tests.support.lab.faults import disks
from tests.support.lab.gateway_services import WAIT_SECONDS
from tests.support.lab.replicated_directory import PATH
from tests.support.messages import english

Step = Callable[[Stage], Effect]

MAIL_SECONDS = 10.0
"""The time within which a failing monitor must have sent its mail."""
_NONE, _ONE, _SOME = range(1), range(1, 2), range(1, sys.maxsize)
_NO_ALARM = {"Critical": _NONE, "Warning": _NONE}
_ONE_WARNING = {"Critical": _NONE, "Warning": _ONE}
_WARNINGS = {"Critical": _NONE, "Warning": _SOME}
_EMERGENCY = {"Critical": _SOME}
_ONE_ALL_CLEAR = {**_NO_ALARM, "OK": _ONE}
_ALL_CLEAR = {"Critical": _NONE, "OK": _SOME}
"""A server that returns may also report why it went down."""
_TAKEOVERS = ("gateway", "arbiter")
"""Under these policies, the survivor has told of its start, which the return of the peer must not repeat."""
_MANAGER_MISSED_SECONDS = 25.0
"""The time after which a fallback notifier would report a manager whose server still runs."""
_PROGRAM_ARGUMENT = f"{PATH}/journal"


def _about_node(reason: str, node: str, *, may_repeat: bool = False) -> Incident:
    return Incident(reason, node, (node,), may_repeat)


# ---------------------------------------------------------------- Lost servers
def _lose_active(stage: Stage) -> Effect:
    source, target = stage.active, stage.standby
    stage.down.add(source)
    if stage.policy == "safe":
        stage.active = ""
        return Effect((_about_node("NodeLost", source),), _EMERGENCY)
    stage.active = target
    return Effect(
        (_about_node("NodeLost", source), Incident("FailoverStarted", GROUP, (source, target))),
        _ONE_WARNING,
        route=Route("failover", source, target),
        is_outage=True,
    )


def _lose_member(stage: Stage, name: str) -> Effect:
    stage.down.add(name)
    return Effect((_about_node("NodeLost", name),), _ONE_WARNING)


def active_loses_power(stage: Stage) -> Effect:
    stage.lab.power_off(stage.active)
    return _lose_active(stage)


def active_is_unplugged(stage: Stage) -> Effect:
    stage.machine.cable(plugged=False)
    return _lose_active(stage)


def standby_loses_power(stage: Stage) -> Effect:
    stage.lab.power_off(stage.standby)
    return _lose_member(stage, stage.standby)


def standby_is_unplugged(stage: Stage) -> Effect:
    stage.cluster.machine(stage.standby).cable(plugged=False)
    return _lose_member(stage, stage.standby)


def witness_loses_power(stage: Stage) -> Effect:
    stage.lab.power_off("w")
    return _lose_member(stage, "w")


def witness_stays_away(stage: Stage) -> Effect:
    text = english("last_node.active", node="w")
    stage.cluster.wait_now(lambda status: status["cluster"]["lastNode"] == text, ABSENCE_SECONDS + WAIT_SECONDS, text)
    return Effect(mails={"Critical": _NONE})


def manager_stays_away(stage: Stage) -> Effect:
    pause(_MANAGER_MISSED_SECONDS)
    return Effect(mails=_NO_ALARM)


def survivor_reboots(stage: Stage) -> Effect:
    stage.lab.power_off(stage.active)
    stage.lab.power_on(stage.active)
    return Effect((Incident("GroupRunning", GROUP, (stage.active,)),), is_outage=True)


def lost_servers_return(stage: Stage) -> Effect:
    returned = tuple(_about_node("NodeReady", name, may_repeat=True) for name in sorted(stage.down))
    if not stage.manager.machine.on:
        stage.lab.power_on(stage.manager.machine.name)
        stage.manager.restart()
    stage.wait_whole()
    return Effect(returned, _ALL_CLEAR, untrue=("GroupRunning", "FirstAnswer") if stage.policy in _TAKEOVERS else ())


def operator_recovers(stage: Stage) -> Effect:
    result = stage.run("recover", "--yes", timeout=WAIT_SECONDS)
    assert result.status == 0, result.out + result.err
    stage.active = stage.machine.name
    return Effect(is_outage=True, tolerated=("FailoverStarted", "NodeLost"))  # The operator confirms the loss.


# ---------------------------------------------------------------- Planned work
def _move_away(stage: Stage) -> tuple[Incident, Route]:
    source, stage.active = stage.active, stage.standby
    return Incident("MoveStarted", GROUP, (source, stage.active)), Route("move", source, stage.active)


def _shut_down(stage: Stage, name: str) -> Incident:
    stage.lab.shutdown(name, "node", WAIT_SECONDS)
    stage.down.add(name)
    return _about_node("NodeStopped", name)


def operator_switches_over(stage: Stage) -> Effect:
    stage.cluster.hasys("switchover", GROUP, "--to", stage.standby, timeout=WAIT_SECONDS)
    moved, route = _move_away(stage)
    stage.wait_whole()
    return Effect((moved,), _NO_ALARM, route=route)


def active_is_shut_down(stage: Stage) -> Effect:
    stopped = _shut_down(stage, stage.active)
    moved, route = _move_away(stage)
    return Effect((stopped, moved), _NO_ALARM, route=route)


def standby_is_shut_down(stage: Stage) -> Effect:
    return Effect((_shut_down(stage, stage.standby),), _NO_ALARM)


def stopped_server_boots(stage: Stage) -> Effect:
    return Effect(lost_servers_return(stage).incidents, _NO_ALARM, untrue=("NodeStopped",))


def standby_reboots(stage: Stage) -> Effect:
    _shut_down(stage, stage.standby)
    stage.wait_whole()
    return Effect(mails=_NO_ALARM)


# ---------------------------------------------------------------- Faults on the Active
def monitor_fails(stage: Stage) -> Effect:
    (stage.machine.root / FAULT_FILE.lstrip("/")).touch()
    stage.failing_monitors.add(ALERT_MONITOR)
    failed = Incident("MonitorFailed", GROUP, (ALERT_MONITOR, stage.active))
    return Effect((failed,), {**_ONE_WARNING, "OK": _NONE}, MAIL_SECONDS)


def monitor_recovers(stage: Stage) -> Effect:
    (stage.machine.root / FAULT_FILE.lstrip("/")).unlink()
    stage.failing_monitors.remove(ALERT_MONITOR)
    return Effect((Incident("MonitorRecovered", GROUP, (ALERT_MONITOR,)),), _ONE_ALL_CLEAR)


def _replace_program(stage: Stage, signum: int) -> None:
    """Send a signal to the program, and wait until hasys has started another."""
    machine = stage.machine
    pids = set(machine.kill(_PROGRAM_ARGUMENT, signum))
    until(lambda: set(machine.processes(_PROGRAM_ARGUMENT)) - pids, WAIT_SECONDS, "a new program", every=0.2)


def program_crashes(stage: Stage) -> Effect:
    _replace_program(stage, signal.SIGKILL)
    return Effect((Incident("ResourceRestarted", GROUP, (PROGRAM, stage.active)),), _ONE_WARNING)


def program_hangs(stage: Stage) -> Effect:
    _replace_program(stage, signal.SIGSTOP)
    # A restart that works at once may be told together with its end.
    return Effect((Incident("MonitorRestart", GROUP, (HANG_MONITOR, stage.active)),), {"Critical": _NONE})


def disk_fills(stage: Stage) -> Effect:
    stage.faults.enter_context(disks.full(stage.machine, disks.SYSTEM))
    stage.has_fault = True
    return Effect((_about_node("DiskSpaceLow", stage.active),), _WARNINGS)


def disk_is_freed(stage: Stage) -> Effect:
    stage.faults.close()
    stage.has_fault = False
    return Effect((_about_node("ProblemResolved", stage.active),), _ALL_CLEAR)


def backup_fails(stage: Stage) -> Effect:
    assert stage.backups is not None
    repository = stage.backups.path
    moved = repository.rename(repository.with_name("unmounted"))
    result = stage.run("data", "backup", GROUP, timeout=WAIT_SECONDS)
    moved.rename(repository)
    assert result.status, result.out
    return Effect((Incident("GroupBackupFailed", GROUP, (GROUP, stage.active)),), _ONE_WARNING)
