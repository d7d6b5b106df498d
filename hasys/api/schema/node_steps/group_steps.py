"""The steps on whole groups, which the agent carries out itself. The history shows most as a user's commands."""

from collections.abc import Sequence

from hasys.api.schema.node_steps.base import InAgent, step
from hasys.api.schema.node_steps.formats import TEXT, WORDS, plain_words
from hasys.api.schema.string_formats import check_label
from hasys.model.coded_messages import msg
from hasys.model.drill_options import DrillOptions
from hasys.model.replica_rebuild import RebuildRequest

_COMPARISON = InAgent(
    msg("agent.verify_finished", "compared"),
    lambda _: msg("agent.verify_continues", "timed out; the comparison continues and reports differences as events"),
    kind="replicated_directory",
)
_REPORT = _COMPARISON._replace(kind="comparison")
_REBUILD = InAgent(
    msg("replica_rebuild.finished", "rebuilt"),
    lambda _: msg("replica_rebuild.continues", "the rebuild has not finished yet; 'hasys status' shows its progress"),
)
_SKIP = InAgent(msg("promotable.quarantine_skipped", "skipped the quarantine"), None, kind="ocf_resource")
_DRILL = InAgent(msg("agent.drill_passed", "passed"), None)
_CANCELLATION = InAgent(msg("agent.drill_cancelled", "the drill was cancelled"), None)


def _write_rebuild(request: RebuildRequest) -> list[str]:
    resources = (f"--resource={name}" for name in request.databases)
    return [request.group, *resources, *["--directories"] * request.directories]


def _read_rebuild(group: str, *options: str) -> list[RebuildRequest]:
    databases = tuple(option.partition("=")[2] for option in options if "=" in option)
    return [RebuildRequest(group, databases, options[-1] == "--directories")]


def _read_groups(words: Sequence[str]) -> Sequence[str]:
    if not words or any(map(check_label, words)):
        raise ValueError(words)
    return words


def _read_drill(*words: str) -> tuple[Sequence[str], bool]:
    from_backup = words[-1] == "--from-backup"
    return _read_groups(words[:-1] if from_backup else words), from_backup


def _read_inspection(*words: str) -> tuple[Sequence[str], DrillOptions]:
    count = sum(not word.startswith("-") for word in words)
    return _read_groups(words[:count]), DrillOptions.from_words(*words[count:])


_INSPECTED = plain_words(lambda groups, options: [*groups, *options.to_words()], _read_inspection)
_CANCELLED = plain_words(lambda groups: [*groups, "--cancel"], lambda *words: [_read_groups(words[:-1])])
_GROUPS = plain_words(lambda groups, from_backup: [*groups, *["--from-backup"] * from_backup], _read_drill)
_REPLICAS = plain_words(_write_rebuild, _read_rebuild)


@step("directory compare *", WORDS, TEXT, in_agent=_COMPARISON, is_internal=False)
def compare_directories(group: str) -> str:
    """Compare all replicas of the group's directories, and return a report. The step fails if they differ."""


@step("node service report-facts", timeout=25.0, in_agent=_REPORT)
def report_facts(rereads: bool) -> bool:
    """Report for the comparison of nodes now, and return whether the leader has the complete facts.

    With ``rereads``, everything is examined again, including each file of unpackaged software.
    """


@step("replica rebuild", _REPLICAS, in_agent=_REBUILD, is_internal=False)
def rebuild(request: RebuildRequest) -> None:
    """Rebuild the node's replicas. The command names no node, so the CLI rejects it if an old agent runs it."""


@step("replica skip-quarantine *", WORDS, in_agent=_SKIP, is_internal=False)
def skip_quarantine(group: str) -> None:
    """Let the group's promotable instances follow their primary although their files could not be quarantined."""


@step("drill", _GROUPS, in_agent=_DRILL, is_internal=False)
def drill(groups: Sequence[str], from_backup: bool) -> None:
    """Run a drill, and store its report in the groups."""


@step("drill", _INSPECTED, in_agent=_DRILL, is_internal=False)
def inspect_in_drill(groups: Sequence[str], options: DrillOptions) -> None:
    """Run a drill at a chosen time or backup, or one that keeps its sandbox. Its report goes to ``status.sandbox``."""


@step("drill", _CANCELLED, in_agent=_CANCELLATION, is_internal=False, timeout=600.0)
def cancel_drill(groups: Sequence[str]) -> None:
    """End the node's drill, if it includes one of the groups."""
