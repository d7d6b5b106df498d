"""Tests that people read the standard terms, that input may have either name, and that JSON keeps the API's."""

import io
import re
import zipfile
from datetime import UTC
from pathlib import Path

import pytest
import yaml

from hasys.api.schema.event_filter import compile_filter
from hasys.api.schema.manifest import InvalidManifest, load
from hasys.api.schema.render import to_json, to_yaml
from hasys.cli.commands.module.parameters import parse_set_arguments
from hasys.cli.output.printing import styled_state
from hasys.manager.history.event_store import StoredEvent
from hasys.manager.history.export import export_events
from hasys.manager.history.search_query_parser import parse_query
from hasys.manager.notifications.manager_event_reasons import SEVERITIES
from hasys.model import terms
from hasys.model.event_catalog import CATALOG
from hasys.modules.builtin import builtin_modules
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

SPELLINGS = [
    ("Access", "role: Viewer, person: kim", "role: Viewer, user: kim"),
    ("Group", "nodes: [{name: n1}], failover: {gates: [m], limit: {quiet: 2h}, failback: {quiet: 3m}}",
     "nodes: [{name: n1}], failover: {preconditions: [m], limit: {resetAfter: 2h}, failback: {delay: 3m}}"),
    ("Monitor", "copy: {group: db, database: db}", "replica: {group: db, database: db}"),
    ("PostgreSQL", "cluster: 15/main, firstCopy: n1, alone: GoOn",
     "cluster: 15/main, initialPrimary: n1, withoutStandby: Continue"),
    ("ReplicatedDirectory", "path: /srv/a, firstCopy: n1, joinLimit: 9MB/s",
     "path: /srv/a, initialPrimary: n1, resyncLimit: 9MB/s"),
    ("VirtualIP", "address: 192.0.2.9/24, wayIn: Balancer", "address: 192.0.2.9/24, ingress: Balancer"),
]  # fmt: skip


def parse(kind: str, spec: str) -> pb.Object:
    metadata = "{name: a}" if kind in ("Access", "Group") else "{name: a, group: web}"
    return load([("f", f"{{apiVersion: hasys/v1, kind: {kind}, metadata: {metadata}, spec: {{{spec}}}}}")]).objects[0]


def contains(whole: dict, part: dict) -> bool:
    return all(contains(whole[k], v) if isinstance(v, dict) else k == "nodes" or whole[k] == v for k, v in part.items())


@pytest.mark.parametrize(("kind", "former", "standard"), SPELLINGS)
def test_both_spellings_are_the_same_object(kind: str, former: str, standard: str) -> None:
    obj = parse(kind, standard)
    assert obj == parse(kind, former)
    assert contains(to_json(obj)["spec"], yaml.safe_load(f"{{{former}}}"))
    assert contains(yaml.safe_load(to_yaml(obj, standard=True))["spec"], yaml.safe_load(f"{{{standard}}}"))
    assert yaml.safe_load(to_yaml(obj)) == to_json(obj)


@pytest.mark.parametrize("name", ["firstCopy", "initialPrimary"])
def test_error_names_the_field_as_it_was_written(name: str) -> None:
    with pytest.raises(InvalidManifest, match=f"^f:2: spec.{name}: ") as caught:
        parse("PostgreSQL", f"cluster: 15/main,\n {name}: N_1")
    assert caught.value.faults[0].field == "spec.firstCopy"


def test_field_with_both_names_is_refused() -> None:
    with pytest.raises(InvalidManifest, match="alone: is another name for withoutStandby"):
        parse("PostgreSQL", "cluster: 15/main, withoutStandby: Wait, alone: GoOn")


def test_keys_and_values_of_the_user_stay_as_they_are() -> None:
    obj = parse("Application", "run: {command: [/bin/echo, Silent], env: {alone: GoOn, state: Writing}}")
    assert to_yaml(obj) == to_yaml(obj, standard=True)


@pytest.mark.parametrize(("reason", "term"), terms.REASONS.items())
def test_event_is_shown_and_found_by_its_term(reason: str, term: str) -> None:
    assert {reason, term} & {*CATALOG, *SEVERITIES} == {reason}
    assert styled_state(reason).plain == term
    for name in (reason, term):
        assert compile_filter(api.EventFilter(reasons=[name]))(pb.Object(event=pb.Event(reason=reason)))
    assert parse_query(f"reason:{term.lower()}", list) == parse_query(f"reason:{reason}", list)


@pytest.mark.parametrize("settings", [["data=copies", "alone=GoOn"], ["data=streaming", "without-standby=Continue"]])
def test_answers_are_stored_as_older_versions_expect_them(settings: list[str]) -> None:
    assert parse_set_arguments(settings, builtin_modules()["postgresql"]) == {"data": "copies", "alone": "GoOn"}


def test_glossary_lists_every_term() -> None:
    page = (Path(__file__).parents[3] / "docs/concepts/glossary.md").read_text()
    fields = {
        path.removeprefix("spec."): terms.standard_path(path).removeprefix("spec.") for _, path, _ in terms.FIELDS
    }
    for name, term in (fields | terms.VALUES | terms.REASONS | terms.SEARCH_KEYS).items():
        assert f"| `{term}` | `{name}` |" in page


def test_export_keeps_the_headers_and_reasons_that_programs_read() -> None:
    data = export_events(
        "csv", [StoredEvent(1, "a", pb.Event(type="Normal", reason="OathSworn"), None)], str, UTC, "en"
    )
    header, row = (line.split(",") for line in data.decode("utf-8-sig").splitlines())
    assert (header[1], header[-1], row[5]) == ("Grade", "Who", "OathSworn")


def test_workbook_shows_standard_terms_and_hides_the_columns_that_programs_read() -> None:
    events = [StoredEvent(1, "a", pb.Event(type="Normal", reason="PartnerJoined"), None)]
    with zipfile.ZipFile(io.BytesIO(export_events("xlsx", events, str, UTC, "en"))) as workbook:
        sheet = workbook.read("xl/worksheets/sheet1.xml").decode()
    hidden = {"ABCDEFGHIJKL"[int(number) - 1] for number in re.findall(r'<col min="(\d+)"[^>]*hidden="1"', sheet)}
    cells = re.findall(r'<c r="([A-L])\d+"[^>]*><is><t>([^<]+)', sheet)
    assert {text for column, text in cells if column in hidden} == {"Grade", "Event", "Who", "Normal", "PartnerJoined"}
    assert {text for column, text in cells if column not in hidden} >= {"Severity", "User", "SyncReplicaAdded"}
