"""Show the units that ``hasys protect`` generates."""

from collections.abc import Sequence
from dataclasses import replace

from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output.printing import print_message
from hasys.features.protect.steps.services.generated import offers, unit_files
from hasys.features.protect.steps.services.generated.program_unit import indent
from hasys.features.protect.steps.services.generated.unit_files import GeneratedUnit
from hasys.model.coded_messages import concat, join_texts, msg, verbatim
from hasys.model.preparation import Needs


def derive(needs: Needs) -> list[GeneratedUnit]:
    """Return those of the units that do not exist yet. Raises :class:`Refused`."""
    return offers.generate([offer for unit in needs.units if (offer := offers.list_offers().get(unit))], needs.skipped)


def complete(needs: Needs, units: Sequence[GeneratedUnit]) -> Needs:
    """Add what the other nodes need for the units."""
    for item in units:
        needs = replace(needs, paths=(*needs.paths, *item.programs, *item.files), images=(*needs.images, *item.images))
    return needs


def print_plan(units: Sequence[GeneratedUnit], report: ProposalReport) -> None:
    for item in units:
        notes = [
            *item.notes,
            *(
                msg("generated.line_note", t"The start line at {line.location} becomes a comment.")
                for line in item.origin.lines
            ),
            *(msg("generated.unit_note", "{unit} is stopped and disabled.", unit=name) for name in item.origin.units),
        ]
        reason = msg("generated.reason", t"hasys creates {item.unit}.")
        report.units[item.unit] = join_texts(" ", (reason, *notes))
        heading = msg("generated.new_unit", "New unit {path}:", path=item.files[0])
        text = indent(item.text.removeprefix(unit_files.HEADER))
        print_message(concat(heading, "\n", verbatim(text), "\n", join_texts(" ", notes)))
    if units:
        print_message(
            msg(
                "generated.other_nodes",
                "The other nodes get the same units, and any line or unit that starts the same programs there is "
                "disabled.",
            )
        )
