"""Start lines, and the units that are derived from real processes."""

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.features.protect.steps.services import candidates
from hasys.features.protect.steps.services.generated import (
    offer_paths,
    offers,
    program_unit,
    restart_loops,
    start_lines,
)
from hasys.features.protect.steps.services.generated.running_programs import Program, read_program
from hasys.features.protect.steps.services.generated.start_lines import StartLine
from hasys.model.errors import Refused
from hasys.model.unit_status import UnitStatus
from tests.support.fake_selinux import FakeSelinux, label
from tests.support.messages import pattern


def find(directory: Path, script: str, command: str) -> list[StartLine]:
    (directory / "app").mkdir(exist_ok=True)
    (directory / "rc.local").write_text(script.replace("APP", f"{directory}/app"))
    lines = [start_lines.expand(line) for line in start_lines.list_lines([f"{directory}/rc.local"])]
    program = Program(0, tuple(command.replace("APP", f"{directory}/app").split()), "", f"{directory}/app")
    return [start.line for start in offers.find_starts(program, lines)]


@pytest.mark.parametrize(
    ("script", "command", "numbers"),
    [
        ("cd APP\nnohup python3 -m http.server 8002 >log 2>&1 &\n", "python3 -m http.server 8002", [2]),
        ("su - erp -c 'cd APP; ./run.py' &", "/usr/bin/python3 ./run.py", [1]),
        ("cd APP\n# node a.js\nnode a.js --worker &\nnode a.js &", "node a.js", [4]),
        ("cd /opt\nnode a.js &\ncd APP\nnode a.js &", "node a.js", [4]),
        ("cd /opt\nnode a.js &", "node a.js", []),
        ("cd APP\njava $OPTS \\\n -jar erp.jar &", "java -Xmx1g -jar erp.jar", [2]),
        ("cd APP\nchown $OWNER erp.jar", "java -jar erp.jar", []),
        ("cd APP\nchmod +x run.py\n./run.py &", "python3 ./run.py", [3]),
        ("cd APP\njava $A -jar erp.jar &\njava $B -jar erp.jar &", "java -Xmx1g -jar erp.jar", []),
    ],
)
def test_start_line_is_found(tmp_path: Path, script: str, command: str, numbers: list[int]) -> None:
    assert [line.number for line in find(tmp_path, script, command)] == numbers


def test_script_of_an_application_server_is_recognized_by_its_home(tmp_path: Path) -> None:
    (tmp_path / "app/bin").mkdir(parents=True)
    (tmp_path / "app/bin/startup.sh").write_text('exec "$DIR/$PROGRAM" start')
    assert find(tmp_path, "APP/bin/startup.sh", "java -Dcatalina.home=APP org.example.Bootstrap start")


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("sleep 5 && cd /opt/a && A=1 nohup ./a >log 2>&1 &", True),
        ("su - a -c 'cd app; . venv/bin/activate; ./a | tee log' &", True),
        ("mount /data && ./a &", False),
        ("./a & ./b &", False),
        ("cd /opt; ./a &", False),
        ("if true; then ./a; fi", False),
        ("./a &&", False),
        ("./a'", False),
    ],
)
def test_line_with_other_effects_is_recognized(command: str, expected: bool) -> None:
    assert StartLine("/etc/rc.local", 1, command, command).does_one_thing == expected


def test_disabled_line_keeps_the_script_valid_and_is_restored_after_edits(tmp_path: Path) -> None:
    (line,) = find(tmp_path, "cd /\necho \\\n a\ncd APP\nif true; then\necho \\\n a\nfi\n", "echo a")
    file = tmp_path / "rc.local"
    before, comment = file.read_bytes(), "# 시작\n".encode("euc-kr") * 4
    for _ in range(2):
        start_lines.disable(line)
        assert subprocess.check_output(["sh", file]) == b"a\n"
    file.write_bytes(comment + file.read_bytes())
    assert start_lines.restore(line)
    assert file.read_bytes() == comment + before


@pytest.fixture
def program(tmp_path: Path) -> Iterator[Program]:
    argv = [sys.executable, "-c", "print(flush=True); input()", "--token", "hunter2", "%n $A\nUser=root", ";"]
    environment = {"PASSWORD": "hunter2", "SSH_AUTH_SOCK": "/agent", "LC_ALL": "C.UTF-8"}
    with subprocess.Popen(argv, cwd=tmp_path, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout
        child.stdout.readline()
        yield replace(read_program(child.pid), cgroup="session-1.scope")
        child.kill()


@pytest.mark.parametrize(
    ("is_link_in_home", "file_type", "needs_shell"),
    [(False, "bin_t", False), (False, "httpd_exec_t", False), (False, "user_home_t", True), (True, "bin_t", True)],
)
def test_shell_starts_a_program_that_selinux_denies_to_systemd(
    program: Program,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_link_in_home: bool,
    file_type: str,
    needs_shell: bool,
) -> None:
    (tmp_path / "printf").symlink_to("/usr/bin/printf")
    argv = (str(tmp_path / "printf") if is_link_in_home else "/usr/bin/printf", "<%s>", "a  $B", "")
    program = replace(program, argv=argv, executable=os.path.realpath(argv[0]))
    FakeSelinux(monkeypatch, tmp_path).labels[os.stat(argv[0]).st_ino] = label(file_type)
    text = program_unit.derive("erp.service", program, ()).text
    words = shlex.split(text.partition("ExecStart=")[2].splitlines()[0].replace("$$", "$").replace("%%", "%"))
    assert (words[0] == "/bin/sh") == needs_shell
    assert subprocess.check_output(words) == b"<a  $B><>"
    assert program_unit.read_command("erp.service", text)[0] == argv


def test_unit_keeps_the_command_but_not_its_secrets(program: Program, tmp_path: Path) -> None:
    unit = program_unit.derive("erp.service", program, ())
    assert f"WorkingDirectory={tmp_path}\n" in unit.text
    assert shlex.split(unit.text.partition("ExecStart=")[2].splitlines()[0])[:2] == [sys.executable, "-c"]
    assert ' --token ${ARGUMENT_4} "%%n $$A\\x0aUser=root" ";"\n' in unit.text
    assert "hunter2" not in repr(unit)
    assert unit.environment == {"PASSWORD": "hunter2", "ARGUMENT_4": "hunter2", "LC_ALL": "C.UTF-8"}


def test_only_other_processes_keep_a_directory_in_use(program: Program, tmp_path: Path) -> None:
    offer = offers.Offer("erp", "erp.service", (), program=program)
    assert not list(offer_paths.check_openers([str(tmp_path)], [offer], ()))
    (obstacle,) = offer_paths.check_openers([str(tmp_path)], [], ())
    assert str(program.pid) in obstacle


def test_refusal_has_a_draft(program: Program) -> None:
    for changed, code in (
        (replace(program, argv=("erp: master",)), "generated.title_changed"),
        (replace(program, cgroup="rc-local.service"), "generated.line_not_found"),
    ):
        with pytest.raises(Refused, match=pattern(code)) as error:
            program_unit.derive("erp.service", changed, ())
        assert re.search('ExecStart="?/', str(error.value))
        assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    ("script", "pause"),
    [
        ("while true; do php job.php; done", 1),
        ("while :\ndo\n  php job.php\n  echo $?\n  sleep 5m\ndone", 300),
        ('JOB=/opt/job.php\nCMD="php $JOB"\nWAIT=7\nwhile [ 1 ]; do $CMD; sleep ${WAIT}; done &', 7),
        ("for ((;;)); do until nc -z db 1; do :; done; php job.php || break; done", 1),
        ("while true; do [ -f stop ] && break; php job.php; done", 1),
        ("while :; do php job.php || sleep 300; if [ -f x ]; then sleep 60; fi; sleep 2; done", 2),
        ("while php job.php; do sleep 2; done", 2),
        ("run() { php job.php; }\nwhile sleep 3; do run; done", 3),
        ("while true; do composer start; done\n", 1),
        ("php job.php # while true; do php job.php; done", None),
        ("while true; do nc -z db 1 && break; done; php job.php", None),
        ("php job.php; while true; do sleep 9; done", None),
        ("until php job.php; do sleep 1; done", None),
        ("while ! php job.php; do sleep 1; done", None),
        ("while true; do php job.php && break; done", None),
        ("while true; do php job.php; if [ $? -eq 0 ]; then\n echo ok\n exit\nfi; done", None),
        ("ls | while read f; do php job.php $f; done", None),
        ("while [ $i -lt 3 ]; do php job.php; done", None),
    ],
)
def test_only_an_endless_loop_repeats_its_program(script: str, pause: int | None) -> None:
    assert restart_loops.parse_pause(script, "job.php") == pause


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(
    ("script", "restart"), [("while true; do JOB; sleep 4; done", "always"), ("JOB; :", "on-failure")]
)
def test_program_is_repeated_only_if_its_script_repeats_it(
    tmp_path: Path, shell: str, script: str, restart: str
) -> None:
    (tmp_path / "job.py").write_text("import os; print(os.getpid(), flush=True); input()")
    job = shlex.join([sys.executable, f"{tmp_path}/job.py"])
    (tmp_path / "run.sh").write_text("cd /\n" + script.replace("JOB", job))
    with subprocess.Popen(
        [shell, "run.sh"], cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
    ) as process:
        try:
            assert process.stdout
            program = replace(read_program(int(process.stdout.readline())), cgroup="")
            assert offers.Offer("job", "job.service", (), program=program).status["Restart"] == restart
            assert ("RestartSec=4" in program_unit.derive("job.service", program, ()).text) == (restart == "always")
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def test_rc_local_is_still_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(offers, "list_offers", dict)
    monkeypatch.setattr(candidates, "show_unit", lambda unit: UnitStatus({"Id": unit}))
    monkeypatch.setattr("hasys.util.systemd.is_running", lambda: True)
    monkeypatch.setattr("hasys.util.systemd.list_active_services", lambda: ["rc-local.service", "ssh.service"])
    monkeypatch.setattr("hasys.features.protect.steps.services.processes.list_unit_processes", lambda _: [os.getpid()])
    assert [item.unit for item in candidates.list_candidates()] == ["rc-local.service"]
