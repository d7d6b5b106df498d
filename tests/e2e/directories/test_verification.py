"""Test that the hours and the rate limit of a manifest reach the worker, and that users see the progress."""

import json
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from hasys.lab.shell import until
from tests.support.lab.replicated_directory import directory_workload, manifest
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(300)]


def test_verification_pauses_outside_its_hours_and_resumes_after_a_switchover() -> None:
    with directory_workload() as stage:
        cluster = stage.cluster

        def progress() -> dict[str, Any]:
            (directory,) = json.loads(cluster.hasys("data", "status", "-o", "json"))
            return next((replica["verification"] for replica in directory["copies"] if "verification" in replica), {})

        stage.machine(stage.wait_in_sync()).run("dd", "if=/dev/urandom", "of=/srv/large", "bs=1M", "count=60")
        cluster.apply(manifest(exclude=["local"], compareEvery="1s", compareLimit="1MB/s"))
        until(lambda: progress().get("bytesDone", 0) > 2e6 and progress()["secondsLeft"], 40, "progress")
        day = (datetime.now(UTC) + timedelta(days=3)).isoweekday()
        hours = {"days": [day], "begin": "22:00", "end": "06:00", "timeZone": "Asia/Seoul"}
        cluster.apply(manifest(exclude=["local"], compareHours=hours, compareLimit="5MB/s"))
        until(lambda: progress()["paused"], 20, "the pause")
        done = progress()["bytesDone"]
        assert has_message(cluster.hasys("data", "status"), "replica_status.verification_paused")
        assert has_message(cluster.hasys("status"), "replica_status.verification_paused")
        cluster.hasys("switchover", "shop", timeout=60)
        stage.wait_in_sync()
        until(lambda: progress().get("bytesDone", 0) >= done, 20, "the position on the new Active")
        cluster.hasys("data", "verify", "shop/data", timeout=90)
        until(lambda: not progress(), 20, "the end of the verification")
