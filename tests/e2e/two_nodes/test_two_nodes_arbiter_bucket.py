"""Test two nodes whose arbiter is a bucket on a server of the lab. ``make arbiter`` uses real storage servers."""

import sys
from pathlib import Path

import pytest

from hasys.lab.feed import Status
from hasys.lab.shell import until
from tests import ROOT
from tests.support.arbiter.bucket_mock import BUCKET, write_credentials
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import DirectoryWorkload, directory_workload
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(400)]

SERVER_HOST, SERVER_ADDRESS, SERVER_PORT = 20, "10.77.0.20", "9000"
TIMEOUT = 60.0


def wait_for_writes(stage: DirectoryWorkload) -> None:
    before = len(stage.acknowledged())
    until(lambda: len(stage.acknowledged()) > before + 100, TIMEOUT, "the client to continue")


def count_arbiter_errors(status: Status) -> int:
    return sum("arbiter: " in node["message"] for node in status["nodes"])


def test_reboot_of_the_server_moves_nothing_and_power_loss_loses_no_write(tmp_path: Path) -> None:
    server = (
        f"cd {ROOT}; {sys.executable} -m tests.support.arbiter.bucket_mock {SERVER_ADDRESS} {SERVER_PORT} {tmp_path}"
    )
    options = (
        f"--arbiter=s3://{BUCKET}",
        f"--arbiter-endpoint=http://{SERVER_ADDRESS}:{SERVER_PORT}",
        f"--arbiter-credentials={write_credentials(tmp_path / 'keys')}",
    )

    def start_server(cluster: Cluster) -> None:
        cluster.lab.machine("s3", SERVER_HOST, ("sh", "-c", server))

    with directory_workload("arbiter", *options, before_start=start_server) as stage:
        cluster, lab = stage.cluster, stage.cluster.lab
        for command in (
            ("status", "-o", "wide"),
            (
                "doctor",
                "what-if",
            ),
        ):
            assert has_message(" ".join(cluster.hasys(*command).split()), "arbiter_assumption.s3")
        lab.power_off("s3")
        cluster.wait(lambda status: count_arbiter_errors(status) == 2, TIMEOUT, "both nodes to report the arbiter")
        wait_for_writes(stage)
        lab.power_on("s3")
        cluster.wait(lambda status: not count_arbiter_errors(status), TIMEOUT, "both nodes to use the arbiter")
        assert stage.wait_in_sync() == "n1"
        lab.power_off("n1")
        wait_for_writes(stage)
        assert not stage.missing("n2")
