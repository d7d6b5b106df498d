"""Test that the comparison reports what keeps a package at its version."""

from pathlib import Path

import pytest

from tests.integration.comparison.machines import Node

PIN = "Package: {}\nPin: version 1.*\n# Until the audit.\nPin-Priority: 1001\n"


@pytest.mark.parametrize(
    ("path", "text", "expected"),
    [
        ("/etc/apt/preferences", f"{PIN.format('other')}\n{PIN.format('lib ap*')}", {"pins": "version 1.* 1001"}),
        ("/etc/apt/preferences.d/app.pref", PIN.format("src:app"), {"pins": "version 1.* 1001"}),
        ("/etc/apt/preferences.d/app.bak", PIN.format("app"), {}),
        ("/etc/apt/preferences.d/all", PIN.format("*"), {}),
        ("/etc/dnf/plugins/versionlock.list", "app-0:1.0-1.*\napp-x-0:1-1.*\n", {"pins": "app-0:1.0-1.*"}),
        ("/var/lib/dpkg/status", "Package: app\nStatus: hold ok installed\nVersion: 1.0-1\n", {"hold": "yes"}),
    ],
)
def test_fact_has_the_hold_and_the_pins(tmp_path: Path, path: str, text: str, expected: dict[str, str]) -> None:
    node = Node(tmp_path, "n1", "192.0.2.1")
    node.write(path, text)
    assert node.collect().facts["package:app"].attributes == {"version": "1.0-1", **expected}
