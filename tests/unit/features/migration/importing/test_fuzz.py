"""Seeded mutations of valid configurations. An importer must refuse each one, or produce a manifest that is valid."""

import os
import random
import re
from collections.abc import Callable, Mapping

import pytest

from hasys.api.schema.manifest import load
from hasys.api.schema.offline_validation import check_offline
from hasys.features.migration.importing import detection, hasys_v5, keepalived, patroni, safekit
from hasys.features.migration.importing.hasys_v5.installation import translate_installation
from hasys.features.migration.importing.result import ImportResult
from hasys.model.errors import Refused
from tests.support.cli import import_samples as samples

ROUNDS = int(os.environ.get("HASYS_FUZZ_ROUNDS", "25"))
NODES = ["n1", "n2"]
_PIECE = re.compile(r"[\w./-]+|\s+|.")
_VALUES = (
    "", "0", "-1", "99999999999", "1e9", "on", "off", "yes", "farm", "light", "pre", "second", "wait", "restart", "²",
    "٣", "한글", "/", "/etc", "..", "*", "::1", "2001:db8::1", "192.0.2.255", "0.0.0.0", "%DATA%", "$X", "a" * 300, "~",
)  # fmt: skip
_SYNTAX = (*"\"'`\\{}[]()<>:;,&|#!\n\t ", "&&", "$(", "\x00", "\x85", "\u2028")
IMPORTERS: dict[str, tuple[Mapping[str, str], Callable[[dict[str, str]], ImportResult]]] = {
    "keepalived": ({"": samples.KEEPALIVED}, lambda files: keepalived.translate(files[""], NODES)),
    "patroni": ({"": samples.PATRONI}, lambda files: patroni.translate(files[""], NODES)),
    "userconfig": ({"": samples.USERCONFIG}, lambda files: safekit.translate(files[""], safekit.ImportOptions(NODES))),
    "safekit": (samples.SAFEKIT_MODULE, lambda files: safekit.translate_module(files, safekit.ImportOptions(NODES))),
    "hasys-v5": (
        samples.HA_SYS_INSTALLATION,
        lambda files: translate_installation(files, "/opt/ha", hasys_v5.ImportOptions("erp", NODES)),
    ),
}


def mutate(text: str, generator: random.Random) -> str:
    """Replace a value, insert a special character, or repeat or delete a line."""
    choice = generator.random()
    if choice < 0.25:
        lines = text.split("\n")
        position = generator.randrange(len(lines))
        lines[position : position + 1] = [lines[position]] * generator.choice((0, 2))
        return "\n".join(lines)
    pieces = _PIECE.findall(text) or [""]
    values = [n for n in range(1, len(pieces)) if pieces[n - 1] in ('"', " ", "=") and pieces[n][0] not in ' "<>=']
    if choice < 0.85 and values:
        pieces[generator.choice(values)] = generator.choice(_VALUES)
    else:
        pieces.insert(generator.randrange(len(pieces)), generator.choice(_SYNTAX))
    return "".join(pieces)


@pytest.mark.parametrize("name", IMPORTERS)
def test_mutated_configuration_is_refused_or_valid(name: str) -> None:
    originals, translate = IMPORTERS[name]
    imported = 0
    for seed in range(ROUNDS):
        generator, files = random.Random(seed), dict(originals)
        for path in generator.choices(list(files), k=generator.randint(1, 3)):
            files[path] = mutate(files[path], generator)
            detection.detect_text(files[path])
        try:
            result = translate(files)
        except Refused as error:
            result = ImportResult(skipped=[str(error)])
        manifest = result.render_manifest(f"seed {seed}")
        assert "s3cr3t" not in manifest, f"seed {seed}"
        if result.objects:
            assert check_offline(load([(f"seed {seed}", manifest)]).objects).faults == [], f"seed {seed}"
            imported += 1
    assert imported > ROUNDS // 5, "too few mutations reach the translation"
