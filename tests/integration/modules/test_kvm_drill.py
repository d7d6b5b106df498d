"""Test the drill settings of the kvm module, and its wait for the agent against a stand-in for virsh."""

import subprocess
from pathlib import Path

import pytest

from hasys.api.schema.manifest import load
from hasys.modules import templates
from hasys.modules.builtin import builtin_modules
from hasys.resources.drill_behavior import drill_obstacle
from hasys.v1 import objects_pb2 as pb

STAND_INS = """
virsh() {
  case $1 in
    qemu-agent-command) [ "$(cat clock)" -ge "$ANSWER_AT" ] ;;
    domstate) echo "$STATE" ;;
    domstats) if [ "$(cat clock)" -lt "$BUSY_UNTIL" ]; then echo "block.0.rd.reqs=$(cat clock)"; fi ;;
  esac
}
cut() { cat clock; }
sleep() { echo $(($(cat clock) + 60)) >clock; }
echo 0 >clock
"""
"""Shell functions that replace virsh and the clock, on which each pause takes a minute."""
SECOND_GUEST = """
virsh() { [ -e answers ]; }
start_libvirt() {
  echo started
  [ -z "$is_second" ] || { touch answers; return; }
  is_second=1 sh "$0" &
  inode=$(stat -c %i hasys-kvm-drill.lock)
  for n in $(seq 3000); do
    [ ! -e answers ] && ! grep -q -- "-> .*:$inode " /proc/locks || break
    sleep 0.01
  done
  touch answers
}
ensure_libvirt
wait
"""
"""Starts a second guest while the first one starts libvirt, which answers once the second has had its turn."""
NEVER = 100_000


def render(move: str = "live") -> pb.Application:
    values = {"domain": "erp", "folder": "/srv/vm", "data": "directory", "write-mode": "WriteThrough", "agent": "no"}
    manifest = templates.render_manifest(builtin_modules()["kvm"], values | {"move": move}, "vm", ["n1", "n2"])
    (machine,) = (obj.application for obj in load([("kvm", manifest)]).objects if obj.HasField("application"))
    return machine


def run(command: list[str], directory: Path, **environment: str) -> tuple[int, str]:
    """Run a shell command. Unless the caller sets PATH, it finds no program, and thus not this machine's libvirt."""
    environment.setdefault("PATH", str(directory))
    result = subprocess.run(
        ["/bin/sh", *command[1:]],
        cwd=directory,
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return result.returncode, result.stdout.strip()


@pytest.mark.parametrize("move", ["live", "save", "restart"])
def test_guest_can_be_drilled_with_its_drill_settings(move: str) -> None:
    machine = render(move)
    assert drill_obstacle(machine) == ""
    machine.spec.ClearField("drill")
    assert drill_obstacle(machine)


def test_script_changes_nothing_outside_a_drill(tmp_path: Path) -> None:
    assert run(list(render().spec.drill.start.command), tmp_path) == (1, "this script runs only in a drill")


def test_drill_without_an_agent_is_inconclusive(tmp_path: Path) -> None:
    status, output = run(list(render().spec.drill.start.command), tmp_path, HASYS_DRILL="1")
    assert (status, "set agent=yes" in output) == (75, True)


def test_guests_that_start_together_share_one_libvirt(tmp_path: Path) -> None:
    functions = builtin_modules()["kvm"].files["scripts/drill-setup.sh"].partition('[ "$4" = yes ]')[0]
    environment = {"PATH": "/usr/bin:/bin", "HASYS_DRILL": "1", "HASYS_KVM_STATE_DIR": str(tmp_path)}
    (tmp_path / "guest.sh").write_text(functions + SECOND_GUEST)
    assert run(["sh", "guest.sh"], tmp_path, **environment) == (0, "started")


@pytest.mark.parametrize(
    ("state", "busy_until", "answer_at", "cause"),
    [
        ("running (booted)", 0, 120, ""),
        ("running (booted)", 700, 780, ""),
        ("running (booted)", 120, 600, "has not used its disks for 180 s"),
        ("running (booted)", NEVER, NEVER, "has not answered within 900 s"),
        ("paused (I/O error)", 0, 60, "the guest is paused (I/O error)"),
    ],
)
def test_guest_gets_time_while_it_uses_its_disks(
    tmp_path: Path, state: str, busy_until: int, answer_at: int, cause: str
) -> None:
    files, command = builtin_modules()["kvm"].files, list(render().spec.drill.start.command)
    command[2] = STAND_INS + files["scripts/agent.sh"] + files["scripts/drill-wait.sh"]
    guest = {"STATE": state, "BUSY_UNTIL": str(busy_until), "ANSWER_AT": str(answer_at)}
    status, output = run(command, tmp_path, PATH="/usr/bin:/bin", **guest)
    assert status == bool(cause)
    assert output.endswith(cause)
