"""A tree of files as one server offers it to another, without a connection."""

import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from hasys.features.protect.steps.preparation.blueprint import Blueprint
from hasys.features.protect.steps.preparation.channel import Channel
from hasys.features.protect.steps.preparation.file_plan import FilePlan, plan_files
from hasys.features.protect.steps.preparation.file_survey import FileSurvey
from hasys.model.preparation import Needs
from hasys.util.offers import MAX_READ_BYTES
from tests.support.surveyed_files import NO_PACKAGES, open_files


class Source(Channel):
    """The offer of a tree, which is then deleted."""

    def __init__(self, root: Path, *excluded: Path, **fields: Any) -> None:
        survey = FileSurvey(open_files("n1", *excluded), NO_PACKAGES)
        if not fields.keys() & {"programs", "optional"}:
            survey.add_tree(str(root))
        for path in fields.pop("optional", ()):
            survey.add_other_software(path)
        for path in fields.get("programs", ()):
            survey.add_software(path)
        fields["optional"] = tuple(survey.optional)
        entries = tuple(entry for _, entry in sorted(survey.entries.items()))
        self.blueprint = Blueprint.decode(Blueprint(Needs("web", "n1"), entries=entries, **fields).encode())
        self.contents = {entry.path: Path(entry.path).read_bytes() for entry in entries if entry.type == "file"}
        shutil.rmtree(root)

    async def read(self, ranges: Sequence[tuple[str, int, int]]) -> list[bytes | None]:
        assert sum(length for *_, length in ranges) <= MAX_READ_BYTES
        return [self.contents[path][offset : offset + length] for path, offset, length in ranges]

    def plan(self) -> FilePlan:
        return plan_files(self.blueprint, open_files("n2"), NO_PACKAGES, ())
