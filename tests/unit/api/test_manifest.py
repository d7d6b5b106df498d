"""Test manifest parsing: the reference example, each kind of fault with its line, round trips and fuzzing."""

import json
import textwrap

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from hasys.api.schema.errors import Fault
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import API_VERSION, KINDS, Ref
from hasys.api.schema.manifest import load, to_json, to_yaml
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english, has_message, pattern

EXAMPLE_MANIFEST = """\
apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec:
  mode: Mirror                       # Mirror: one Active. Farm: every node serves.
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
  failover: {mode: Auto}             # Auto | Manual
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: web-ip, group: web}
spec: {address: 10.77.0.100/24, interface: eth0}      # interface may be per node: {n1: eth0, n2: ens3}
---
apiVersion: hasys/v1
kind: Application
metadata: {name: web-app, group: web}
spec:
  after: [web-ip]
  onStartFailure: Stop               # Stop | Continue
  run: {command: [python3, -m, http.server, "8080"], user: root, workingDirectory: /srv, env: {A: b}, stopTimeout: 5s}
  restart: {retries: 3, startTime: 2s, backoff: 1s}
---
apiVersion: hasys/v1
kind: Delay
metadata: {name: settle, group: web}
spec: {duration: 500ms, after: [web-ip]}
"""


def faults(text: str) -> list[str]:
    """Return the lines of the error that loading ``text`` raises. Fail the test if the text loads."""
    with pytest.raises(Refused) as raised:
        load([("m.yaml", textwrap.dedent(text))])
    return str(raised.value).splitlines()


def group_with(spec: str) -> str:
    return f"apiVersion: hasys/v1\nkind: Group\nmetadata: {{name: web}}\nspec:\n  nodes: [{{name: n1}}]\n  {spec}\n"


def app_with(spec: str) -> str:
    return f"apiVersion: hasys/v1\nkind: Application\nmetadata: {{name: a, group: web}}\nspec:\n  {spec}\n"


def test_example_manifest_is_parsed() -> None:
    objects = load([("m.yaml", EXAMPLE_MANIFEST)]).objects
    group, vip, app, delay = objects
    assert [node.priority for node in group.group.spec.nodes] == [100, 50]
    assert vip.virtual_ip.spec.interface.name == "eth0"
    assert app.application.spec.run.command == ["python3", "-m", "http.server", "8080"]
    assert app.application.spec.restart.start_time.seconds == 2
    assert delay.delay.spec.duration.nanos == 500_000_000


def test_output_keeps_input_notation_and_includes_defaults() -> None:
    group, vip, app, delay = (to_json(obj) for obj in load([("m.yaml", EXAMPLE_MANIFEST)]).objects)
    assert group["spec"] == {
        "mode": "Mirror",
        "nodes": [{"name": "n1", "priority": 100}, {"name": "n2", "priority": 50}],
        "failover": {"mode": "Auto", "stopTimeout": "2m", "rebootFailedNode": False},
        "network": {"lost": "Any", "gateway": "Check"},
    }
    assert vip["spec"]["interface"] == "eth0"
    assert vip["spec"]["announceInterval"] == "30s"
    assert app["spec"]["restart"] == {"retries": 3, "startTime": "2s", "backoff": "1s"}
    assert app["spec"]["run"]["stopSignal"] == "SIGTERM"
    assert delay["spec"]["duration"] == "500ms"


def test_per_node_interface_mapping_round_trips() -> None:
    text = EXAMPLE_MANIFEST.replace("interface: eth0}", "interface: {n1: eth0, n2: ens3}}")
    vip = load([("m.yaml", text)]).objects[1]
    assert dict(vip.virtual_ip.spec.interface.per_node) == {"n1": "eth0", "n2": "ens3"}
    assert to_json(vip)["spec"]["interface"] == {"n1": "eth0", "n2": "ens3"}


def test_output_of_get_can_be_applied_again() -> None:
    obj = load([("m.yaml", EXAMPLE_MANIFEST)]).objects[1]
    obj.virtual_ip.metadata.uid = "5-0"
    obj.virtual_ip.metadata.generation = 3
    obj.virtual_ip.metadata.resource_version = 17
    obj.virtual_ip.metadata.created.seconds = 1_700_000_000
    obj.virtual_ip.status.CopyFrom(pb.ResourceStatus(node="n1", epoch=2, state="Running"))
    loaded = load([("m.yaml", to_yaml(obj))]).objects[0].virtual_ip
    assert loaded.metadata.resource_version == 17
    assert not loaded.metadata.uid
    assert not loaded.HasField("status")
    as_json = load([("m.json", json.dumps(to_json(obj)))]).objects[0].virtual_ip
    assert as_json == loaded


def test_json_output_has_rfc3339_times_and_integer_epochs() -> None:
    obj = load([("m.yaml", EXAMPLE_MANIFEST)]).objects[1]
    obj.virtual_ip.metadata.created.FromMilliseconds(1_700_000_000_123)
    obj.virtual_ip.status.CopyFrom(pb.ResourceStatus(node="n1", epoch=2**63, state="Running"))
    data = to_json(obj)
    assert data["metadata"]["created"] == "2023-11-14T22:13:20.123Z"
    assert data["status"]["epoch"] == 2**63
    assert isinstance(data["status"]["epoch"], int)
    assert "status" not in to_json(obj, status=False)


def test_list_kind_is_parsed_as_its_items() -> None:
    items = [to_json(obj) for obj in load([("m.yaml", EXAMPLE_MANIFEST)]).objects]
    text = json.dumps({"apiVersion": "hasys/v1", "kind": "List", "items": items})
    assert len(load([("m.json", text)]).objects) == 4


def test_explicit_zero_is_not_replaced_by_default() -> None:
    obj = load([("m.yaml", app_with("run: {command: [x]}\n  restart: {retries: 0}"))]).objects[0]
    assert to_json(obj)["spec"]["restart"]["retries"] == 0


# ---------------------------------------------------------------- Faults


RUN = "run: {command: [x]}"
WRITABLE_KINDS = ", ".join(kind.name for kind in KINDS.values() if kind.user_writable)
NO_OBJECTS = english("manifest.no_objects", names="m.yaml").removeprefix("m.yaml:")
FAULTS = [
    (
        group_with("mod: Mirror"),
        "6: spec.mod: " + english("manifest.unknown_field", hint=english("manifest.suggestion", name="'mode'")),
    ),
    (
        group_with("mode: mirror"),
        "6: spec.mode: " + english("field.unknown_value", value="'mirror'", names="Mirror, Farm"),
    ),
    (
        group_with("failover: {stopTimeout: 5}"),
        "6: spec.failover.stopTimeout: " + english("format.duration_without_unit", quoted="'5'", text="5"),
    ),
    (
        group_with("failover: {stopTimeout: 1 s}"),
        "6: spec.failover.stopTimeout: " + english("format.duration", text="'1 s'"),
    ),
    (
        group_with("failover: {stopTimeout: 2h}"),
        "6: spec.failover.stopTimeout: " + english("field.duration_too_long", value="2h", maximum="1h"),
    ),
    (
        group_with("failover: [1]"),
        "6: spec.failover: "
        + english("manifest.type_mismatch", expected=english("manifest.mapping"), actual=english("manifest.list")),
    ),
    (group_with("nodes: []"), "6: spec.nodes: " + english("manifest.duplicate_field")),
    (
        app_with(f"after: ip\n  {RUN}"),
        "5: spec.after: "
        + english("manifest.type_mismatch", expected=english("manifest.list"), actual="'ip'")
        + english("manifest.example", example="[ip]"),
    ),
    (
        app_with("run: {command: [x, 80]}"),
        "5: spec.run.command[1]: "
        + english("manifest.unquoted_text", actual=english("manifest.number_value", text=80), text=80),
    ),
    (
        app_with("run: {command: [x], env: {A: true}}"),
        "5: spec.run.env.A: " + english("manifest.unquoted_text", actual="true", text="true"),
    ),
    (
        app_with(f"{RUN}\n  restart: {{retries: many}}"),
        "6: spec.restart.retries: "
        + english("manifest.type_mismatch", expected=english("manifest.integer"), actual="'many'"),
    ),
    (
        app_with(f"{RUN}\n  restart: {{retries: 100}}"),
        "6: spec.restart.retries: " + english("field.too_large", value=100, maximum=99),
    ),
    (
        app_with(f"{RUN}\n  restart: {{retries: -1}}"),
        "6: spec.restart.retries: " + english("manifest.out_of_range", value=-1, minimum=0, maximum=4294967295),
    ),
    (
        EXAMPLE_MANIFEST.split("---\n")[1].replace("eth0}  ", "abcdefghijklmnopq}  "),
        "4: spec.interface: " + english("format.interface", text="'abcdefghijklmnopq'"),
    ),
    (
        EXAMPLE_MANIFEST.split("---\n")[1].replace("eth0}  ", "{n1: abcdefghijklmnopq}}  "),
        "4: spec.interface.n1: " + english("format.interface", text="'abcdefghijklmnopq'"),
    ),
    (
        "apiVersion: hasys/v1\nkind: SystemdUnit\nmetadata: {name: u, group: web}\nspec: {unit: postgresql@.service}",
        "4: spec.unit: " + english("format.service_template", text="postgresql@.service"),
    ),
    (app_with("run: {command: []}"), "5: spec.run.command: " + english("field.too_few_items", minimum=1, en_s="")),
    (app_with("run: {command: [x], user: 'a b'}"), "5: spec.run.user: 'a b' " + english("format.system_user")),
    (
        app_with("run: {command: [x], workingDirectory: srv}"),
        "5: spec.run.workingDirectory: " + english("format.absolute_path", text="'srv'"),
    ),
    (
        app_with("run: {command: [x], stopSignal: HUPP}"),
        "5: spec.run.stopSignal: " + english("format.signal", text="'HUPP'"),
    ),
    (
        app_with(f"{RUN}\n  start: {{command: [y]}}"),
        "4: spec: " + english("field.conflicting_fields", names="run, start"),
    ),
    (
        app_with(f"{RUN}\n  stop: {{command: [y]}}"),
        "4: spec: " + english("field.conflicting_fields", names="run, stop"),
    ),
    (app_with("after: []"), "4: spec: " + english("field.one_required", names="run, start")),
    (app_with('"a\\nb": 1'), "5: spec.a\\nb: " + english("manifest.unknown_field", hint="")),
    ("a: 1", "1: apiVersion: " + english("manifest.api_version_missing", expected="hasys/v1")),
    (
        "apiVersion: hasys/v1\nkind: Foo",
        "2: kind: "
        + english("manifest.choose_kind", cause=english("manifest.unknown_kind", name="'Foo'"), names=WRITABLE_KINDS),
    ),
    ("- 1", "1: " + english("manifest.expected_object")),
    ("a: &x [1]\nb: *x", "2: " + english("yaml.alias")),
    ("a: !!binary x", "1: " + english("yaml.tag", tag="tag:yaml.org,2002:binary")),
    ("a: [", "2: " + english("yaml.invalid", output="did not find expected node content", hint="")),
    ("? {a: b}\n: c", "1: " + english("yaml.complex_key")),
    ("", NO_OBJECTS),
    ("# nothing\n---\n", NO_OBJECTS),
    (
        "apiVersion: hasys/v1\nkind: Operation\nmetadata: {name: x}",
        "1: kind: " + english("validation.kind_read_only", kinds="operations"),
    ),
]


@pytest.mark.parametrize(("text", "expected"), FAULTS)
def test_fault_is_reported_with_file_line_field_and_fix(text: str, expected: str) -> None:
    assert [line for line in faults(text) if line.startswith(f"m.yaml:{expected}")]


@pytest.mark.parametrize(
    ("text", "fix"),
    [
        ("kind:\u00a0Group\nspec: {}", english("yaml.invisible_character", description=english("yaml.no_break_space"))),
        (
            "kind: Group\nspec:\u3000{}",
            english("yaml.invisible_character", description=english("yaml.full_width_space")),
        ),
        ("kind: Group\n\tspec: {}", english("yaml.invisible_character", description=english("yaml.tab"))),
        ("```yaml\nkind: Group\n```", english("yaml.markdown_fence")),
    ],
)
def test_error_names_invisible_characters_and_code_fences_in_pasted_text(text: str, fix: str) -> None:
    assert faults(text)[-1].endswith(fix)


@pytest.mark.parametrize(("space", "code"), [("\u00a0", "yaml.no_break_space"), ("\u3000", "yaml.full_width_space")])
@pytest.mark.parametrize(
    ("body", "line"),
    [
        ("kind_: Group\nmetadata: {name: web}", 2),
        ("kind: Group_\nmetadata: {name: web}", 2),
        ("kind: Group\nmetadata:\n  name:_web", 4),
        ("kind: Group\nmetadata:\n  name_: web", 4),
        ("kind: Group\nmetadata:\n  name: _web", 4),
        ("kind: Group\nmetadata:\n__name: web", 4),
        ("kind: Group\nmetadata: {name:_web}", 3),
        ("kind: Group\nmetadata: {name: web}\nspec:\n  nodes:\n    -_n1", 6),
    ],
)
def test_error_names_an_invisible_character_that_yaml_accepts(body: str, line: int, space: str, code: str) -> None:
    text = f"apiVersion: {API_VERSION}\n" + body.replace("_", space)
    assert [
        fault
        for fault in faults(text)
        if fault.startswith(f"m.yaml:{line}: ")
        and has_message(fault, "yaml.misplaced_space", description=english(code))
    ]


def test_no_break_space_within_text_is_not_blamed_for_another_fault() -> None:
    text = f"apiVersion: {API_VERSION}\nkind: Grup\nmetadata: {{name: a\u00a0b, group: '\u00a0'}}"
    assert len(faults(text)) == 1


@pytest.mark.parametrize(
    "address",
    [
        "10.0.0.1", "10.0.0.0/24", "10.0.0.255/24", "10.0.0.1/33", "::1/128", "x", "0.0.0.0/0", "224.0.0.1/24",
        "fe80::1%eth0/64", "10.0.0.1/255.255.255.0",
    ],
)  # fmt: skip
def test_unassignable_address_is_rejected(address: str) -> None:
    text = EXAMPLE_MANIFEST.split("---\n")[1].replace("10.77.0.100/24", f"'{address}'")
    (fault,) = faults(text)
    assert fault.startswith("m.yaml:4: spec.address: ")


def test_faults_of_all_files_are_reported_together_in_line_order() -> None:
    with pytest.raises(Refused) as raised:
        load(
            [
                ("a.yaml", group_with("mode: x\n  failover: {mode: y}")),
                ("b.yaml", "kind: Group"),
                ("c.yaml", EXAMPLE_MANIFEST),
            ]
        )
    starts = [line.split(": ")[0:2] for line in str(raised.value).splitlines()]
    assert starts == [["a.yaml:6", "spec.mode"], ["a.yaml:7", "spec.failover.mode"], ["b.yaml:1", "apiVersion"]]


def test_duplicate_object_error_names_first_definition() -> None:
    with pytest.raises(
        Refused,
        match=r"b\.yaml:3: metadata\.name: "
        + pattern("manifest.duplicate_object", ref="Group/web", file="a.yaml", line=1),
    ):
        load([("a.yaml", EXAMPLE_MANIFEST), ("b.yaml", group_with("mode: Mirror"))])


def test_server_faults_are_mapped_to_manifest_lines() -> None:
    manifests = load([("m.yaml", EXAMPLE_MANIFEST)])
    assert (
        manifests.format_fault(Fault(Ref("Group", "", "web"), "spec.nodes[1].name", "x"))
        == "m.yaml:6: spec.nodes[1].name: x"
    )
    assert manifests.format_fault(Fault(Ref("Delay", "web", "settle"), "spec.after", "x")) == "m.yaml:26: spec.after: x"
    assert (
        manifests.format_fault(Fault(Ref("Delay", "web", "other"), "spec.after", "x")) == "Delay/other: spec.after: x"
    )


@pytest.mark.parametrize(
    "bomb",
    ["[" * 10_000, "{a: " * 10_000, "- " * 10_000, "a: &a [" + "x," * 10 + "]\n" + "b: *a\n" * 10, "x" * 5_000_000],
    ids=["lists", "mappings", "dashes", "aliases", "long"],
)
def test_yaml_bombs_are_rejected_quickly(bomb: str) -> None:
    with pytest.raises(Refused):
        load([("m.yaml", bomb)])


@pytest.mark.parametrize("text", ["08", "1e5", "1_000", "0x1f", "true", "null", "~", "", ".5", "yes", "on", "12:30"])
def test_strings_that_look_like_other_yaml_types_round_trip(text: str) -> None:
    obj = load([("m.yaml", app_with(RUN))]).objects[0]
    obj.application.spec.run.env["A"] = text
    assert load([("m.yaml", to_yaml(obj))]).objects[0].application.spec.run.env["A"] == text


# ---------------------------------------------------------------- Property tests

labels = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,10}[a-z0-9])?", fullmatch=True)
texts = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"), max_size=20)
durations = st.integers(100_000_000, 3_600_000_000_000)


@st.composite
def applications(draw: st.DrawFn) -> pb.Object:
    """Generate a valid Application."""
    obj = pb.Object()
    app = obj.application
    app.metadata.name, app.metadata.group = draw(labels), draw(labels)
    app.metadata.labels.update(draw(st.dictionaries(labels, texts, max_size=3)))
    app.spec.after.extend(draw(st.lists(labels, max_size=3)))
    app.spec.on_start_failure = draw(st.sampled_from([pb.Stop, pb.Continue]))
    app.spec.run.command.extend(draw(st.lists(texts, min_size=1, max_size=4)))
    app.spec.run.env.update(draw(st.dictionaries(st.from_regex(r"[A-Z_]{1,8}", fullmatch=True), texts, max_size=3)))
    app.spec.run.stop_timeout.FromNanoseconds(draw(durations))
    app.spec.restart.retries = draw(st.integers(0, 99))
    app.spec.restart.backoff.FromNanoseconds(draw(durations))
    fill_defaults(app.spec)
    return obj


@settings(max_examples=60, deadline=None)
@given(applications())
def test_yaml_output_round_trips(obj: pb.Object) -> None:
    assert load([("m.yaml", to_yaml(obj))]).objects == [obj]


def error_lines(text: str) -> list[str]:
    """Return the lines of the error that loading ``text`` raises, or an empty list if the text loads."""
    try:
        load([("m.yaml", text)])
    except Refused as error:
        return str(error).splitlines()
    return []


@proves("S4")
@settings(max_examples=120, deadline=None)
@given(st.text(max_size=200))
def test_arbitrary_text_is_parsed_or_rejected_without_crash(text: str) -> None:
    assert all(line.startswith("m.yaml:") for line in error_lines(text))


json_values: st.SearchStrategy[object] = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=8,
)
FIELD_NAMES = [
    "name", "group", "labels", "after", "run", "start", "restart", "command", "env", "address", "interface", "nodes",
    "mode", "duration", "priority", "retries", "spec", "status", "failover", "stopTimeout",
]  # fmt: skip
manifest_like_values = st.recursive(
    json_values,
    lambda inner: st.dictionaries(st.sampled_from(FIELD_NAMES), inner, max_size=4) | st.lists(inner, max_size=3),
    max_leaves=10,
)


@settings(max_examples=120, deadline=None)
@given(
    st.sampled_from(["Group", "VirtualIP", "Application", "Delay", "Cluster", "Event", "List"]),
    manifest_like_values,
    manifest_like_values,
)
def test_malformed_structures_are_rejected_with_file_and_line(kind: str, metadata: object, spec: object) -> None:
    text = yaml.safe_dump({"apiVersion": "hasys/v1", "kind": kind, "metadata": metadata, "spec": spec})
    assert all(line.startswith(("m.yaml:", "... and")) for line in error_lines(text))
