"""Test that messages keep their codes on the way from the process that writes them to the user.

A text without a code is translated only if it happens to match a template, so a lost code shows up as English in
Korean output. The tests provoke situations on one cluster, and check all that the API then returns.
"""

import json
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from hasys.lab.cluster import CommandFailed, application_manifest, group_manifest, group_of
from hasys.model.coded_messages import CodedText, iter_coded_messages, restore_codes
from hasys.model.in_sync_set import RESYNCING
from tests.support.lab import replicated_directory
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = pytest.mark.lab

PROGRAM_OUTPUT = "cannot open the price list"
FAILING_SCRIPT = f"echo {PROGRAM_OUTPUT} >&2; exit 2"
OUTPUT_ARGUMENTS = ("output", "command")
"""The arguments that may hold English without a code: what a program printed, and a command line."""
UNCODED_TOKENS = (RESYNCING,)
"""The stored values that are compared whole. They have no code and are translated as labels."""

_ENGLISH_WORDS = re.compile(r"[A-Za-z]{2,} [A-Za-z]{2,}")
_HANGUL = re.compile("[가-힣]")
_DUMP_PROSE = """
import asyncio, json, sys
from pathlib import Path
from hasys.api.client import Client, load_context
from hasys.api.schema.prose_fields import all_prose
from hasys.model.errors import HasysError
from hasys.model.in_sync_set import RESYNCING
from hasys.model.coded_messages import encode_codes
from hasys.v1 import api_pb2 as api, objects_pb2 as pb

async def main():
    async with Client(load_context(Path(sys.argv[1]))) as client:
        status = await client.status()
        responses = [status, await client.list(), await client.list("Event"), await client.list_operations()]
        requests = [api.WhatIfRequest(lost=name) for name in ("n1", "n2", "n3", "unknown")]
        for node in ("n1", "n2", "n3"):
            switchover = pb.OperationSpec(type="Switchover", group="shop", node=node)
            requests.append(api.WhatIfRequest(operation=switchover))
        texts = []
        for request in requests:
            try:
                responses.append(await client.what_if(request))
            except HasysError as error:
                texts.append(("error", str(error)))
    texts += [item for response in responses for item in all_prose(response)]
    print(json.dumps([(field, text, encode_codes(text)) for field, text in texts]))

asyncio.run(main())
"""
"""A script that prints all prose of a cluster with its codes. The JSON output of the commands has no codes."""


@dataclass(frozen=True, slots=True)
class Prose:
    """A text that the API returned, and the name of its field."""

    field: str
    text: str


def read_prose(cluster: Cluster) -> list[Prose]:
    """Return the prose of the status, the stored objects, the events, the operations and the forecasts."""
    output = cluster.lab.client.run(sys.executable, "-c", _DUMP_PROSE, str(cluster.client_settings))
    return [Prose(field, restore_codes(text, codes)) for field, text, codes in json.loads(output)]


def uncoded_parts(text: str) -> Iterator[str]:
    """Yield the parts of a text that are neither in the template of a coded message nor the output of a program."""
    if not isinstance(text, CodedText):
        yield text
        return
    for name, piece in text.pieces:
        is_template = bool(text.code) and not name
        if not is_template and name not in OUTPUT_ARGUMENTS and not name.startswith("en_"):
            yield from uncoded_parts(piece)


def assert_all_coded(cluster: Cluster) -> list[CodedText]:
    """Assert that no prose of the cluster has English words without a code, and return all of its messages."""
    prose = read_prose(cluster)
    uncoded = {
        (item.field, part, str.__str__(item.text))
        for item in prose
        for part in uncoded_parts(item.text)
        if _ENGLISH_WORDS.search(part) and part not in UNCODED_TOKENS
    }
    assert not uncoded, "\n".join(map(repr, sorted(uncoded)))
    return [message for item in prose for message in iter_coded_messages(item.text)]


def run_in_korean(cluster: Cluster, *argv: str, feed: str | None = None) -> str:
    """Run a command with ``HASYS_LANG=ko`` and return its output. Raises :class:`CommandFailed`."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HASYS_LANG", "ko")
        return cluster.hasys(*argv, feed=feed)


def assert_korean(output: str) -> None:
    """Assert that output is in Korean, except for quoted commands and the output of the failing program."""
    assert _HANGUL.search(output), output
    assert not _ENGLISH_WORDS.findall(re.sub(rf"'hasys [^']*'|{PROGRAM_OUTPUT}", "", output)), output


def assert_korean_status_and_events(cluster: Cluster) -> None:
    assert_korean(run_in_korean(cluster, "status"))
    assert_korean(run_in_korean(cluster, "events"))


def monitor_manifest() -> str:
    spec = {"interval": "200ms", "timeout": "5s", "failures": 2, "action": "Alert"}
    return json.dumps({
        "apiVersion": "hasys/v1",
        "kind": "Monitor",
        "metadata": {"name": "prices", "group": "shop"},
        "spec": {**spec, "script": {"command": ["sh", "-c", FAILING_SCRIPT]}},
    })  # fmt: skip


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with lab_or_skip() as lab:
        new_cluster = Cluster(lab, nodes=("n1", "n2", "n3"), witness=None)
        new_cluster.start()
        replicated_directory.mount_node_disks(new_cluster)
        new_cluster.wait_ready()
        new_cluster.apply(replicated_directory.manifest(exclude=["local"]))
        new_cluster.wait_redundant("shop")
        yield new_cluster


def test_refused_operation_and_invalid_manifest_are_reported_in_korean(cluster: Cluster) -> None:
    with pytest.raises(CommandFailed) as refused:
        run_in_korean(cluster, "switchover", "shop", "--to", "n3")
    assert_korean(refused.value.said)
    with pytest.raises(CommandFailed) as invalid:
        run_in_korean(cluster, "apply", "-f", "-", feed=group_manifest("other", {"n9": 100}))
    assert_korean(invalid.value.said)


def test_failures_switchover_and_failover_are_coded(cluster: Cluster) -> None:
    cluster.apply(monitor_manifest())
    no_retries = {"after": [], "restart": {"retries": 0}}
    application = application_manifest(["sh", "-c", FAILING_SCRIPT], "batch-app", "batch", no_retries)
    cluster.apply(group_manifest("batch", {"n3": 100}) + application)
    cluster.wait(lambda s: group_of(s, "shop")["monitors"][0]["state"] == "Failed", 20, "the monitor to fail")
    cluster.wait(lambda s: group_of(s, "batch")["phase"] in ("Failed", "Blocked"), 20, "the start to fail")
    messages = assert_all_coded(cluster)
    assert any(PROGRAM_OUTPUT in message.arguments.get("output", "") for message in messages)
    assert_korean_status_and_events(cluster)

    cluster.hasys("config", "delete", "-f", "-", feed=monitor_manifest())
    assert cluster.wait_redundant("shop") == "n1"
    assert_korean(run_in_korean(cluster, "switchover", "shop", "--to", "n2"))
    assert cluster.wait_redundant("shop") == "n2"
    assert_all_coded(cluster)

    cluster.lab.power_off(cluster.wait_redundant("shop"))
    cluster.wait_running("shop", active="n1")
    assert_all_coded(cluster)
    assert_korean_status_and_events(cluster)
