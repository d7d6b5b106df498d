"""Test that every line of a script counts, and that this creates no difference for version 0.5.0."""

from pathlib import Path

import pytest

from hasys.api.schema import differences
from hasys.api.server import difference_updates
from hasys.features.protect.steps.preparation.entries import has_same_content
from hasys.model.difference_rules import are_equivalent
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.integration.comparison.machines import Node, compare
from tests.support.store.builders import group
from tests.support.surveyed_files import open_files, write

CHANGES = [
    ("a.sh", "cat >a.c <<END\n#define PORT {}\nEND\n"),
    ("a.sh", "text='a\n# {}\n'\n"),
    ("a.sh", "case $1 in a) f\n;; {}) g;; esac\n"),
    ("a.sh", "#!/bin/bash -{}\nf\n"),
    ("a.js", "class A {{\n  #limit = {};\n}}\n"),
    ("a.php", "<?php\n#[Route('/v{}')]\nf();\n"),
    ("a.py", "size = (a\n  // {})\n"),
]
SCRIPT = "/etc/app/hook.sh"


@pytest.fixture
def nodes(tmp_path: Path) -> tuple[Node, Node]:
    pair = Node(tmp_path, "n1", "192.0.2.11"), Node(tmp_path, "n2", "192.0.2.12")
    for node in pair:
        node.write("/etc/ssl/app.crt", "")
    return pair


@pytest.mark.parametrize(
    ("name", "text"),
    [*CHANGES, ("hook", "#!/usr/bin/node\n#limit = {}\n"), ("a.h", "#define PORT {}\n")],
)
def test_line_that_resembles_a_comment_counts(nodes: tuple[Node, Node], name: str, text: str) -> None:
    for number, node in enumerate(nodes):
        node.write(f"/etc/app/{name}", text.format(number))
    ((key, message),) = compare(*nodes).items()
    assert (key, message.startswith("notable")) == (f"file:/etc/app/{name}", False)


def test_carriage_return_in_the_first_line_counts(nodes: tuple[Node, Node]) -> None:
    nodes[0].write(SCRIPT, "#!/bin/sh\nf\n")
    nodes[1].write(SCRIPT, "#!/bin/sh\r\nf\n")
    assert list(compare(*nodes)) == [f"file:{SCRIPT}"]


@pytest.mark.parametrize(("name", "text"), CHANGES)
def test_it_counts_in_a_file_without_a_key_too(nodes: tuple[Node, Node], name: str, text: str) -> None:
    for number, node in enumerate(nodes):
        node.write("/etc/systemd/system/app.service.d/a.conf", "[Service]\nExecStartPre=/data/web/bin/run\n")
        node.write("/data/web/bin/run", "1", 0o755)
        node.write("/data/web/package.json", "{}")
        node.write(f"/data/web/{name}", text.format(number))
    assert list(compare(*nodes)) == ["software:/data/web"]


@pytest.mark.parametrize("name", ["a.sh", "a.env"])
def test_repair_replaces_such_a_script_although_it_names_its_node(tmp_path: Path, name: str) -> None:
    def describe(node: str, port: int):
        write(tmp_path, {name: f"#!/bin/sh\nhost={node}\ncat <<END\n#define PORT {port}\nEND\n"})
        return open_files(node).describe(f"{tmp_path}/{name}")

    assert has_same_content(describe("n1", 1), describe("n2", 1))
    assert not has_same_content(describe("n1", 1), describe("n2", 22))


def test_comments_and_settings_of_the_node_still_make_no_difference(nodes: tuple[Node, Node]) -> None:
    for number, node in enumerate(nodes):
        node.write(SCRIPT, f"#!/bin/sh\n# It's from day {number}\nNODE_ID={number}\nf '{node.name}'\n  # {number}\n")
        node.write("/etc/app/a.py", f"host = '{node.name}'\nnode_id = {number}\n" + "gate() # by hasys\n" * number)
        node.write("/etc/app/b.py", "first = 'n1'\n")
        node.write("/etc/app/a.cfg", f"#!DEFINE\n# {number}\n")
    assert compare(*nodes) == {}


def examine(node: Node, number: int, *, is_old: bool = False) -> dict[str, str]:
    node.write(SCRIPT, f"#!/bin/sh\nheap={node.name[1]}\n" * (number < 0) + f"cat <<END\n# {number}\nEND\n")
    attributes = node.collect().facts[f"file:{SCRIPT}"].attributes
    known = ("type", "owner", "mode", "content", "portable")
    return {name: value for name, value in attributes.items() if name in known or not is_old}


def test_node_and_leader_of_0_5_0_see_no_false_difference(nodes: tuple[Node, Node]) -> None:
    new, old = examine(nodes[0], 1), examine(nodes[1], 1, is_old=True)
    assert are_equivalent(f"file:{SCRIPT}", new, old)
    assert are_equivalent(f"file:{SCRIPT}", old, new)
    ignored_by_old_leader = {"packaged", "names", "portable_names", "not_before", "not_after"}
    assert new.keys() - old.keys() <= ignored_by_old_leader


@pytest.mark.parametrize(("was_old", "holds_after_change"), [(True, True), (False, False)])
def test_acceptance_survives_the_upgrade_and_a_new_one_covers_every_line(
    nodes: tuple[Node, Node], was_old: bool, holds_after_change: bool
) -> None:
    web, key = group("web", "n1", "n2").group, f"file:{SCRIPT}"

    def report(number: int, *, is_old: bool = False) -> bool:
        facts = {node.name: pb.Fact(attributes=examine(node, number, is_old=is_old)) for node in nodes}
        reports = {name: api.GroupFacts(facts={key: fact}, discovered={key: True}) for name, fact in facts.items()}
        difference_updates.update_differences(web, reports)
        (difference,) = differences.evaluate(web)
        return difference.acceptance is not None

    report(-1, is_old=was_old)
    difference_updates.set_acceptances(web, [key], pb.DifferenceAcceptance(actor="kim"))
    assert (report(-1), report(-1, is_old=True), report(-22)) == (True, True, holds_after_change)
