"""A node that lacks the symbolic link to the group's data would start the service on an empty directory."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.integration.comparison.machines import SERVICE, Node, compare


@pytest.fixture
def nodes(tmp_path: Path) -> tuple[Node, Node]:
    pair = Node(tmp_path, "n1", "192.0.2.1"), Node(tmp_path, "n2", "192.0.2.2")
    for node in pair:
        node.write("/srv/data/db/table", "rows")
    return pair


def link(node: Node, path: str, target: str) -> None:
    (node.root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
    (node.root / path[1:]).symlink_to(target)


def configure(nodes: tuple[Node, Node], path: str) -> None:
    for node in nodes:
        node.write("/etc/app/conf.d/data.conf", f"datadir = {path}\n")


def compare_links(active: Node, standby: Node, managed: str = "/srv/data") -> dict[str, str]:
    differences = compare(active, standby, replace(SERVICE, managed_paths=(managed,)))
    return {key: message for key, message in differences.items() if key.startswith("link:")}


@pytest.mark.parametrize("on_standby", ["directory", "nothing", "other link"])
@pytest.mark.parametrize(
    ("path", "target", "configured", "key", "data"),
    [
        ("/var/lib/app", "/srv/data", "", "/var/lib/app", "/srv/data"),  # Only the program knows its default.
        ("/var/www", "../srv/data/db", "", "/var/www", "/srv/data/db"),
        ("/opt/db", "/srv/data/db", "/opt/db/table", "/opt/db", "/srv/data/db"),
        ("/opt/disk", "/srv", "/opt/disk/data/db", "/opt/disk/data", "/srv/data"),
    ],
)
def test_standby_without_the_link_is_not_ready(nodes, on_standby, path, target, configured, key, data) -> None:
    n1, n2 = nodes
    configure(nodes, configured)
    link(n1, path, target)
    if on_standby == "directory":
        n2.write(f"{key}/empty", "")
    elif on_standby == "other link":
        link(n2, path, "/mnt")
    expected = f"does not lead to {data} on n2, so the service would start there without its data"
    assert compare_links(n1, n2) == {f"link:{key}": expected}


def test_active_without_the_link_is_named_after_a_failover(nodes) -> None:
    n1, n2 = nodes
    link(n1, "/var/lib/app", "/srv/data")
    n2.write("/var/lib/app/empty", "")
    message = compare_links(n2, n1)["link:/var/lib/app"]
    assert message.startswith("leads to /srv/data on n1 but not on n2, where the service may be running without")


def test_link_to_another_part_of_the_data_is_a_difference(nodes) -> None:
    n1, n2 = nodes
    link(n1, "/var/lib/app", "/srv/data/db")
    link(n2, "/var/lib/app", "/srv/data")
    assert compare_links(n1, n2)["link:/var/lib/app"].startswith("does not lead to /srv/data/db on n2")


def test_new_and_removed_links_cause_another_pass(nodes) -> None:
    n1, _ = nodes
    link(n1, "/var/lib/app", "/srv/data")
    assert "link:/var/lib/app" in n1.collect().discovered
    (n1.root / "var/lib/app").unlink()
    assert n1.collector.has_changed()
    assert "link:/var/lib/app" not in n1.collect().discovered


def test_links_that_reach_the_same_data_are_equal(nodes) -> None:
    n1, n2 = nodes
    link(n1, "/var/lib/app", "/srv/data")
    link(n2, "/var/lib/app", "../../srv/data/")
    (n1.root / "srv").rename(n1.root / "disk")  # Only this node keeps the replicated directory on another disk.
    link(n1, "/srv", "disk")
    configure(nodes, "/srv/data/db")
    assert compare_links(n1, n2) == {}


@pytest.mark.parametrize(
    ("target", "managed"),
    [
        ("/srv", "/srv/data"),  # Another program keeps its files beside the data.
        ("/srv/other", "/srv/data"),
        ("private/app", "/var/lib/private/app"),  # systemd creates this one when the service starts.
    ],
)
def test_other_links_are_not_compared(nodes, target, managed) -> None:
    n1, n2 = nodes
    configure(nodes, "/var/lib/app")
    n1.write("/var/lib/private/app/table", "rows")
    link(n1, "/var/lib/app", target)
    assert compare_links(n1, n2, managed) == {}


def test_link_that_was_set_aside_is_not_compared(nodes) -> None:
    n1, n2 = nodes
    link(n2, "/var/lib/app.old", "/srv/data")
    assert compare_links(n1, n2) == {}


def test_target_of_a_link_that_moves_with_the_group_is_not_its_data(nodes) -> None:
    n1, n2 = nodes
    link(n1, "/opt/current", "/srv/data")  # As the OCF agent symlink creates it.
    for node in nodes:
        link(node, "/var/www/site", "/srv/data")
    assert compare_links(n1, n2, "/opt/current") == {}


def test_link_of_systemd_is_recognized_if_its_private_directory_was_moved(nodes) -> None:
    n1, n2 = nodes
    for node in nodes:
        link(node, "/var/lib/private", "/srv")
    link(n1, "/var/lib/data", "private/data")
    assert compare_links(n1, n2) == {}
