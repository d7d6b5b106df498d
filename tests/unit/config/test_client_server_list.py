"""Tests for the edit of the server list in a member's client.yaml."""

import pytest
import yaml

from hasys.config.client_server_list import edit_servers

N1, N2, N4 = "192.0.2.11:7411", "192.0.2.12:7411", "[fd00::15]:7411"


@pytest.mark.parametrize("servers", [f" [{N1}, {N2}, tunnel:1]", f"\n- {N1}\n- {N2}\n- tunnel:1"])
def test_only_changed_endpoints_are_edited(servers: str) -> None:
    text = f"# 설정\ncluster: shop\nservers:{servers}\n# Mine.\ntls: {{ca: ca.crt}}\n"
    edited = edit_servers(text, "shop", [N1, N2], [N2, N4])
    assert yaml.safe_load(edited)["servers"] == [N2, "tunnel:1", N4]
    assert edited.startswith("# 설정\ncluster: shop\n")
    assert edited.endswith("\n# Mine.\ntls: {ca: ca.crt}\n")
    assert edit_servers(edited, "shop", [N1, N2], [N2, N4]) == edited


@pytest.mark.parametrize(
    "text",
    [f"cluster: other\nservers: [{N1}, {N2}]\n", f"cluster: shop\nservers: [{N1}]\n", "cluster: shop\n", "", "x"],
)
def test_foreign_or_invalid_settings_and_the_last_server_are_kept(text: str) -> None:
    assert edit_servers(text, "shop", [N1, N2], [N2]) == text
