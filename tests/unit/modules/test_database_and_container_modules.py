"""Modules of products that the tests cannot install. Stand-in programs play the product."""

from __future__ import annotations

import os
import pwd
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import pytest

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import load
from hasys.model.readiness import NOT_YET
from hasys.modules import filling
from hasys.modules.shelf import LIBRARY, library
from hasys.reconciler import writeback
from hasys.resources.settings import seconds
from hasys.v1 import objects_pb2 as pb
from tests.unit.modules.test_library import _choices

WITH_DATA = "altibase firebird k3s kvm mariadb mirror oracle postgresql redis sqlserver tibero"


def objects(name: str, answers: Mapping[str, str]) -> Sequence[pb.Object]:
    return load([(name, filling.manifest(library()[name], answers, "db", ["n1", "n2"]))]).objects


def stop_time(obj: pb.Object) -> float:
    match ref_of(obj).kind:
        case "SystemdUnit":
            return seconds(obj.systemd_unit.spec, "stop_timeout")
        case "Database":
            return seconds(obj.database.spec, "stop_timeout")
        case "Application":
            return seconds(obj.application.spec.stop, "timeout")
    return 0


@pytest.mark.parametrize("name", WITH_DATA.split())
def test_the_group_is_not_fenced_before_its_service_has_had_its_time_to_stop(name: str) -> None:
    for answers in _choices(library()[name]):
        made = objects(name, answers)
        (group,) = (obj.group for obj in made if ref_of(obj).kind == "Group")
        assert seconds(group.spec.failover, "stop_timeout") > sum(map(stop_time, made)) + writeback.LONGEST
