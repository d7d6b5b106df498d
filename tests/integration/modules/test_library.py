"""Tests that the built-in modules render valid manifests for every combination of parameter choices."""

import subprocess
from fnmatch import fnmatchcase

import pytest

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import load
from hasys.modules import templates
from hasys.modules.builtin import LIBRARY_DIR, builtin_modules
from hasys.modules.definition import Module
from tests.support.modules.parameters import parameter_combinations


@pytest.mark.parametrize("module", builtin_modules().values(), ids=lambda m: m.name)
def test_module_renders_group_with_address_for_every_combination(module: Module) -> None:
    for values in parameter_combinations(module):
        objects = load([(module.name, templates.render_manifest(module, values, "db", ["n1", "n2"]))]).objects
        assert {"Group", "VirtualIP"} <= {ref_of(obj).kind for obj in objects}
        (group,) = (obj.group for obj in objects if ref_of(obj).kind == "Group")
        assert dict(group.spec.module.answers) == values
        assert {ref_of(obj).group for obj in objects} == {"", "db"}


@pytest.mark.parametrize("module", builtin_modules().values(), ids=lambda m: m.name)
def test_module_texts_are_in_english_and_korean(module: Module) -> None:
    texts = [
        module.title,
        *(parameter.title for parameter in module.parameters),
        *(filter(None, (module.about, module.notes))),
    ]
    texts += [parameter.help for parameter in module.parameters if parameter.help]
    assert [text for text in texts if text.keys() != {"en", "ko"}] == []


@pytest.mark.parametrize("script", sorted(LIBRARY_DIR.glob("*/scripts/*.sh")), ids=lambda path: path.name)
def test_module_script_is_valid_posix_shell(script: object) -> None:
    assert subprocess.run(["dash", "-n", str(script)], check=False).returncode == 0


@pytest.mark.parametrize(
    ("scope", "matches"),
    [
        (r"machine-qemu\x2d1\x2dweb.scope", True),
        (r"machine-qemu\x2d12345\x2dweb.scope", True),
        (r"machine-qemu\x2d1\x2dmy\x2dweb.scope", False),
        (r"machine-qemu\x2d1\x2dweb\x2d2.scope", False),
        (r"machine-qemu\x2d1\x2dmyweb.scope", False),
    ],
)
def test_fence_matches_only_the_guest_of_the_group(scope: str, matches: bool) -> None:
    module = builtin_modules()["kvm"]
    values = {"domain": "web", "address": "192.0.2.9/24", "folder": "/srv/vm", "data": "directory", "move": "live"}
    values["write-mode"] = "WriteThrough"
    (machine,) = (
        obj.application
        for obj in load([(module.name, templates.render_manifest(module, values, "vm", ["n1", "n2"]))]).objects
        if ref_of(obj).kind == "Application"
    )
    assert any(fnmatchcase(f"machine.slice/{scope}", pattern) for pattern in machine.spec.runs_in) == matches
