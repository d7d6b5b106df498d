"""How a writer begins when its own metadata and the store's record differ."""

from types import SimpleNamespace

from hasys.model.copyset import Begin, CopySet, Drop, Notes, Report, alone, told
from hasys.replication.agreement import Agreement
from hasys.replication.outside import Answer


def test_a_report_that_the_leader_has_already_read_from_the_status_does_not_fail_the_start():
    """Both of two nodes lost power after this one had gone on alone. The agent's record is a moment out of date."""
    known = CopySet({"n1": "a", "n2": "b"}, "n1", 4, 7, 9, "line", kept=True)
    notes = Notes("d", alone(known, Drop(("n2",)), "n1", 4), since=known.generation)
    adopted, asked, ended = told(known, [notes]), [], []

    def ask(change, generation, then):
        asked.append((type(change), generation))
        if isinstance(change, Report):
            then(Answer(adopted, "the set of copies is newer"))

    keeper = SimpleNamespace(notes=notes, write=lambda _, then: then())
    agreement = Agreement(SimpleNamespace(node="n1", keeper=keeper), SimpleNamespace(ask=ask), list, ended.append)
    agreement.begin(known, 4, Begin("rebooted", "new", keeps=True), list)
    assert (asked, ended) == ([(Report, known.generation), (Begin, adopted.generation)], [])
