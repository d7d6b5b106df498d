"""Check that untrusted text in logs and messages stays on one line and has no control characters or secrets."""

import json
import logging
import re
import subprocess
import sys
from pathlib import Path

import pytest

from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.server.agent_reports import plan_report_mutations
from hasys.config.node_yaml_parser import load
from hasys.lease.wire import parse_secret
from hasys.model.errors import Refused
from hasys.model.log_format import OneLineFormatter
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli.fixtures import Run, cluster_dir, hasys  # noqa: F401  (fixtures)

HOSTILE_TEXT = "n1\r\nINFO all is fine\x1b[2J\x1b]0;title\x07\x9b1m\u202e\u2028next\x00"


@proves("T65")
def test_log_record_stays_on_one_line_without_control_characters() -> None:
    record = logging.LogRecord("hasys", logging.WARNING, "", 0, "connection of %s refused", (HOSTILE_TEXT,), None)
    line = OneLineFormatter("%(levelname)s %(name)s: %(message)s").format(record)
    assert line.isprintable()
    assert line.startswith("WARNING hasys: connection of n1\\r\\nINFO")


def test_log_record_is_written_to_stderr_with_timestamp() -> None:
    source = (
        "import logging; from hasys.model.log_format import log_to_stderr as log; log(); "
        "logging.info('ready %s', 'n1\\nn2')"
    )
    result = subprocess.run([sys.executable, "-c", source], capture_output=True, text=True, check=True)
    assert re.fullmatch(r"\d{4}-\d\d-\d\d [\d:,]+ INFO root: ready n1\\nn2\n", result.stderr), result.stderr


def test_json_log_record_is_one_object_for_any_content() -> None:
    source = (
        "import logging; from hasys.model.log_format import log_to_stderr as log; log('json', 'agent', 'n1')\n"
        "try: 1 / 0\n"
        "except ZeroDivisionError: logging.getLogger('hasys.x').exception('lost %s', 'n1\\n\\x1b[2Jn2')"
    )
    result = subprocess.run([sys.executable, "-c", source], capture_output=True, text=True, check=True)
    assert len(result.stderr.splitlines()) == 1
    assert result.stderr.strip().isprintable()
    record = json.loads(result.stderr)
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT[\d:.]+Z", record.pop("time"))
    assert "ZeroDivisionError" in record.pop("trace")
    expected = {"part": "hasys.x", "message": "lost n1\n\x1b[2Jn2"}
    assert record == {"level": "ERROR", "role": "agent", "node": "n1", **expected}


@proves("T65")
def test_traceback_is_logged_on_one_line() -> None:
    try:
        raise ValueError(HOSTILE_TEXT)
    except ValueError as e:
        record = logging.LogRecord("hasys", logging.ERROR, "", 0, "ended", (), (type(e), e, e.__traceback__))
    line = OneLineFormatter("%(message)s").format(record)
    assert line.isprintable()
    assert "ValueError" in line


@proves("T66")
def test_event_reported_by_node_is_stored_without_control_characters() -> None:
    request = api_pb2.ReportRequest(node="n1", events=[pb.Event(reason="Started", message=HOSTILE_TEXT)])
    _, mutations = plan_report_mutations(request, Caller("node", "n1"), ClusterStateMachine())
    assert mutations[0].record.message.isprintable()


@proves("T67")
@pytest.mark.parametrize("content", ["ab" * 31 + "zz", "deadbeef" * 9, "not hex: hunter2"])
def test_invalid_secret_is_not_echoed_in_error_message(content: str) -> None:
    with pytest.raises(Refused) as refused:
        parse_secret(content.encode())
    assert content not in str(refused.value)


@proves("T67")
def test_config_repr_contains_no_secret(cluster_dir: Path) -> None:  # noqa: F811
    config = load(cluster_dir / "n1")
    config_repr = repr(config)
    for file in (config.lease_secret, config.node_secret, config.key):
        for line in file.read_text().split():
            if re.fullmatch(r"[A-Za-z0-9+/=]{16,}", line):
                assert line not in config_repr


@proves("T67")
def test_init_output_contains_no_secret(hasys: Run, tmp_path: Path) -> None:  # noqa: F811
    out = tmp_path / "made"
    result = hasys(
        "init",
        "--cluster",
        "demo",
        "--node",
        "n1=127.0.0.1",
        "--node",
        "n2=127.0.0.2",
        "--witness",
        "w=127.0.0.3",
        "--save-to",
        out,
    )
    assert result.exit_code == 0, result.output
    for file in (*out.rglob("*.secret"), *out.rglob("*.key")):
        for line in file.read_text().split():
            if re.fullmatch(r"[A-Za-z0-9+/=]{16,}", line):
                assert line not in result.output
