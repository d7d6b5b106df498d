"""Test a directory below /usr with exclude patterns, and a single binary file, on a complete cluster."""

import pytest

from hasys.lab.cluster import group_manifest, group_of
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(180)]

DIRECTORY = "/usr/local/src"
"""This directory exists on every Debian system. Each machine gets its own."""
RESOURCES = f"""---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: data, group: app}}
spec: {{path: {DIRECTORY}, exclude: [host.conf, "*.tmp"]}}
---
apiVersion: hasys/v1
kind: ConfigFile
metadata: {{name: key, group: app}}
spec: {{path: /srv/key, content: "none"}}
"""


@proves("D3", "D8")
def test_directory_and_single_file_follow_the_group_and_excluded_files_stay() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        for name in cluster.nodes:
            machine = cluster.machine(name)
            for path in (DIRECTORY, "/srv"):
                backing_dir = machine.disk / path.rpartition("/")[2]
                backing_dir.mkdir()
                machine.run("mount", "--bind", str(backing_dir), path)
            machine.run("sh", "-c", f"echo {name} > {DIRECTORY}/host.conf")
        cluster.wait_ready()
        manifest = group_manifest("app") + RESOURCES
        cluster.apply(manifest)
        old = cluster.wait_redundant("app", 60)
        new = next(name for name in cluster.nodes if name != old)
        cluster.machine(old).run(
            "sh",
            "-c",
            f"cd {DIRECTORY} && echo saved > state.tmp && mv state.tmp state && touch x.tmp x.pid"
            " && sed -i 's/$/ edited/' host.conf && printf '\\0\\377' > /srv/new && mv /srv/new /srv/key",
        )
        cluster.hasys("switchover", "app", timeout=60)
        assert cluster.wait_redundant("app", 60) == new
        assert (cluster.machine(new).disk / "srv/key").read_bytes() == b"\0\xff"
        show = "sh", "-c", f"cd {DIRECTORY} && echo * && cat state host.conf"
        assert cluster.machine(new).run(*show) == f"host.conf state x.pid\nsaved\n{new}\n"
        assert cluster.machine(old).run(*show) == f"host.conf state x.pid x.tmp\nsaved\n{old} edited\n"

        cluster.machine(new).run("touch", DIRECTORY)  # This change returns once the other replica has connected.
        cluster.apply(manifest.replace('"*.tmp"', '"*.tmp", "*.pid"'))
        cluster.wait_now(
            lambda status: any(
                has_message(resource.get("message", ""), "agent_directory.exclude_restart_needed")
                for resource in group_of(status, "app")["resources"]
            ),
            30,
            "the status to say that the change waits for a start",
        )
        cluster.hasys("switchover", "app", timeout=60)
        cluster.machine(old).run("sh", "-c", f"cd {DIRECTORY} && rm x.pid && touch y.pid z")
        assert cluster.wait_redundant("app", 60) == old
        assert cluster.machine(new).run(*show) == f"host.conf state x.pid z\nsaved\n{new}\n"
