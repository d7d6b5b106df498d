"""Test the small modules that drivers share: setting defaults, output files, runtime records and cgroup discovery."""

import shutil
import signal
from pathlib import Path

import pytest

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.failure_reason_extraction import last_line
from hasys.resources import spec_defaults
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import output_files, process
from hasys.resources.application.cgroup import Cgroup, find_mount
from hasys.resources.application.graceful_stop import DEFAULT_STOP_SECONDS
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import PermanentError, ResourceInstance, TemporaryError
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english, pattern


def test_absent_setting_has_schema_default() -> None:
    spec = pb.ApplicationSpec()
    assert spec_defaults.retries(spec.restart) == 3
    assert duration_field_seconds(spec.restart, "start_time") == 1.0
    assert duration_field_seconds(spec.restart, "backoff") == 0.5
    assert duration_field_seconds(spec.run, "stop_timeout") == 90.0
    assert spec_defaults.text(spec.run, "stop_signal") == "SIGTERM"
    assert duration_field_seconds(pb.DelaySpec(), "duration") == 0.0


def test_default_stop_of_a_program_ends_before_its_group_is_fenced() -> None:
    limits = [duration_field_seconds(spec, "stop_timeout") for spec in (pb.Run(), pb.SystemdUnitSpec())]
    assert min(limits) == DEFAULT_STOP_SECONDS
    assert max(limits) < duration_field_seconds(pb.Failover(), "stop_timeout")


def test_explicit_zero_is_not_replaced_by_default() -> None:
    spec = pb.ApplicationSpec(restart=pb.Restart(retries=0))
    spec.restart.backoff.FromSeconds(0)
    assert spec_defaults.retries(spec.restart) == 0
    assert duration_field_seconds(spec.restart, "backoff") == 0.0


@pytest.mark.parametrize("spelling", ["SIGUSR1", "usr1", "USR1", str(int(signal.SIGUSR1))])
def test_signal_is_parsed_from_several_spellings(spelling: str) -> None:
    assert process.parse_signal(spelling) == signal.SIGUSR1


@pytest.mark.parametrize("spelling", ["SIGNOTHING", "0", "99", ""])
def test_invalid_signal_is_refused(spelling: str) -> None:
    with pytest.raises(PermanentError, match=pattern("application.invalid_stop_signal")):
        process.parse_signal(spelling)


@pytest.mark.parametrize(
    ("code", "description"),
    [
        (0, english("application.exit_status", status=0)),
        (-9, english("application.killed_by_signal", signal="SIGKILL")),
        (-64 - 99, english("application.killed_by_signal_number", number=163)),
        (127, english("application.exit_status", status=127) + f" ({english('application.launch_not_found')})"),
        (None, english("application.exited")),
    ],
)
def test_exit_status_is_described(code: int | None, description: str) -> None:
    assert process.describe_exit(code) == description


def test_tail_is_bounded_in_bytes_for_any_output(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_bytes("ä€".encode() * 10_000 + b"\xff\xfe\0")
    tail = output_files.tail(file)
    assert 0 < len(tail.encode()) <= output_files.TAIL_BYTES
    assert "\0" not in tail
    assert output_files.tail(tmp_path / "none") == ""


@pytest.mark.parametrize("filler", ["x", "\a"])
def test_redacted_tail_is_bounded_and_hides_a_secret_whose_name_is_cut_off(tmp_path: Path, filler: str) -> None:
    (tmp_path / "log").write_text("password=" + "hunter2 ".ljust(output_files.TAIL_BYTES, filler))
    tail = output_files.redacted_tail(tmp_path / "log")
    assert "nter2" not in tail
    assert len(tail.encode()) == output_files.TAIL_BYTES


def test_tail_in_euc_kr_is_readable(tmp_path: Path) -> None:
    (tmp_path / "log").write_text("시작 실패: 허가 거부", "euc_kr")
    assert output_files.tail(tmp_path / "log") == "시작 실패: 허가 거부"


def test_last_line_skips_empty_lines(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_text("first\nlast \n\n  \n")
    assert last_line(output_files.tail(file)) == "last"


def test_truncated_output_keeps_complete_lines_from_the_end(tmp_path: Path) -> None:
    outputs = OutputFiles(tmp_path)
    file = outputs.ensure_file("web", "app")
    lines = [f"{n:07}\n" for n in range(output_files.TRUNCATE_AT_BYTES)]
    with output_files.pipe_path(file).open("w") as pipe:
        for start in range(0, len(lines), 1000):
            pipe.writelines(lines[start : start + 1000])
            pipe.flush()
            outputs.drain_pipe_to_file(file)
            assert file.stat().st_size <= output_files.TRUNCATE_AT_BYTES
    retained = file.read_text().splitlines()
    assert retained[-1] == f"{output_files.TRUNCATE_AT_BYTES - 1:07}"
    assert all(len(line) == 7 for line in retained)
    outputs.remove_group_files("web")


def test_removed_pipe_is_recreated(tmp_path: Path) -> None:
    outputs = OutputFiles(tmp_path / "output")
    outputs.ensure_file("web", "app")
    shutil.rmtree(tmp_path / "output")
    file = outputs.ensure_file("web", "app")
    with output_files.pipe_path(file).open("w") as pipe:
        pipe.write("here\n")
    outputs.drain_pipe_to_file(file)
    assert output_files.tail(file) == "here\n"
    outputs.remove_group_files("web")


def test_record_from_another_boot_is_ignored(tmp_path: Path) -> None:
    records = RuntimeRecords(tmp_path)
    records.write("web", "app", {"pid": 7})
    assert records.read("web", "app") == {"pid": 7, "boot": records.boot_id}
    records.boot_id = "another"
    assert records.read("web", "app") is None


@pytest.mark.parametrize("content", [b"", b"{", b"[]", b"\xff"])
def test_corrupt_record_is_ignored(tmp_path: Path, content: bytes) -> None:
    records = RuntimeRecords(tmp_path)
    records.write("web", "app", {})
    (tmp_path / "web" / "app.json").write_bytes(content)
    assert records.read("web", "app") is None


def test_cgroup_mount_is_found_or_reported_missing(tmp_path: Path) -> None:
    mounts = tmp_path / "mounts"
    mounts.write_text("proc /proc proc rw 0 0\ncgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n")
    assert find_mount(mounts) == Path("/sys/fs/cgroup/unified")
    mounts.write_text("cgroup2 /bare/sys/fs/cgroup cgroup2 rw 0 0\ncgroup2 /sys/fs/cgroup cgroup2 rw 0 0\n")
    assert find_mount(mounts) == Path("/sys/fs/cgroup")
    mounts.write_text("cgroup2 /cg\\040roups cgroup2 rw 0 0\n")
    assert find_mount(mounts) == Path("/cg roups")
    mounts.write_text("")
    with pytest.raises(PermanentError, match=pattern("application.cgroup2_not_mounted")):
        find_mount(mounts)


def test_unusable_record_or_output_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    unusable, cgroup = tmp_path / "file/below", Cgroup(tmp_path / "none")
    paths = ServicePaths(
        ResourceInstance("n1", "web", "app", 1), cgroup, cgroup, RuntimeRecords(unusable), OutputFiles(unusable)
    )
    for use in (paths.save_record, paths.output_file):
        with pytest.raises(TemporaryError, match=rf"^{unusable}: Not a directory$"):
            use()


def test_missing_cgroup_is_empty(tmp_path: Path) -> None:
    cgroup = Cgroup(tmp_path / "none")
    assert (cgroup.is_populated(), cgroup.pids(), list(cgroup.children())) == (False, [], [])
