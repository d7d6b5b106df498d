"""Create trees of files, and open them as a node without packages does for a survey."""

from pathlib import Path

from hasys.comparison.config_text import Digester
from hasys.comparison.examination import Examiner
from hasys.comparison.machine import Machine
from hasys.comparison.packages import open_database
from hasys.features.protect.steps.preparation.entries import Files
from hasys.features.protect.steps.preparation.inventory import Inventory

NO_PACKAGES = Inventory([], {})


def open_files(node: str, *excluded: Path) -> Files:
    machine = Machine()
    machine.begin_pass(())
    return Files(Examiner(machine, open_database(Machine("/absent")), Digester(b"", (node,))), map(str, excluded))


def write(root: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root
