"""How a plan shows the files that it changes."""

from hasys.cli.output.printing import wrap_lines
from hasys.features.protect.steps.preparation.blueprint import FILE, Entry
from hasys.features.protect.steps.preparation.file_plan import FilePlan
from hasys.model.coded_messages import MAX_CODES_CHARS, encode_codes
from tests.support.messages import has_message

LONG_PATHS = [f"/usr/local/lib/node_modules/node-red/node_modules/@node-red/nodes/core/{n}/index.js" for n in range(30)]


def test_few_short_paths_stay_in_the_sentence() -> None:
    (step,) = FilePlan(removed=["/etc/a.conf", "/etc/b.conf"]).describe()
    assert "/etc/a.conf, /etc/b.conf" in step


def test_each_of_many_paths_gets_a_line_and_stays_whole() -> None:
    (step,) = FilePlan(replaced=LONG_PATHS).describe()
    assert has_message(step, "preparation.replace")
    assert has_message(step, "preparation.and_more_paths")
    assert [line.strip() for line in wrap_lines(step, 80)][1:-1] == LONG_PATHS[:25]


def test_long_lists_leave_room_for_the_translation_of_the_other_steps() -> None:
    entries = [Entry(path, FILE) for path in LONG_PATHS]
    steps = FilePlan(replaced=LONG_PATHS, removed=LONG_PATHS, adjusted=entries).describe()
    assert len(encode_codes(*steps)) < MAX_CODES_CHARS / 4
