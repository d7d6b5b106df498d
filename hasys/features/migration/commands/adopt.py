"""The ``hasys protect --from`` command."""

import os
import secrets
from collections.abc import Sequence

import click

from hasys.api.schema.manifest import load
from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option, current_cluster_dir
from hasys.cli.confirmation import confirm
from hasys.cli.output.printing import print_message
from hasys.features.migration import workflow
from hasys.features.migration.adoption.cluster_review import review_plan
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection
from hasys.features.migration.adoption.registry import load_product
from hasys.features.migration.importing.result import to_comment_text
from hasys.model.adoption import PRODUCT_NAMES, AdoptionPhase
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import NotFound, Refused
from hasys.node.membership.machine_verification import load_local_members
from hasys.node.step_runner import serve_step
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step, run_on_node


@click.command()
@click.argument("product", type=click.Choice(PRODUCT_NAMES, case_sensitive=False), metavar="PRODUCT")
@click.option("--undo", "revert", is_flag=True, help="Hand the service back to PRODUCT, and delete its groups.")
@click.option("--config", default="", metavar="FILE", help="Configuration of PRODUCT. Default: the one that it uses.")
@click.option("--unit", default="", metavar="UNIT", help="The systemd unit of PRODUCT, if it has an unusual name.")
@click.option("--dry-run", is_flag=True, help="Show the plan, without changing anything.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--describe-node", is_flag=True, hidden=True)
@timeout_option("10m", "for the handover")
@context_option
def adopt(
    product: str, revert: bool, config: str, unit: str, dry_run: bool, yes: bool, describe_node: bool, timeout: float
) -> None:
    """Take over a running service from keepalived, Pacemaker or Patroni.

    PRODUCT is keepalived, pacemaker or patroni. Run the command as root on one of its nodes. It reads the live setup,
    shows the plan, and takes over the addresses, mounts and databases in place, without restarting them.

    For HA_SYS V5 and SafeKit, convert the configuration with 'hasys config import' instead.

    The nodes finish the handover by themselves if this command is interrupted. See 'hasys help migration'.
    """
    if describe_node:
        step = service_steps.describe_setup
        handler = step.handled_by(lambda product, config, unit: load_product(product).describe_node(config, unit))
        serve_step(step(product, config, unit).command, lambda: dict([handler]), click.echo)
        return
    node = next((member.name for member in load_local_members(current_cluster_dir().glob("*/node.yaml"))), "")
    records = run_with_client(lambda cluster: workflow.list_adoptions(cluster, product))
    records = [record for record in records if not unit or record.settings.get("unit", unit) == unit]
    local = [record for record in records if node in record.nodes]
    if revert:
        _revert(_select_one(local or records, product), dry_run=dry_run, yes=yes, timeout=timeout)
        return
    if not node or os.geteuid() != 0:
        raise Refused(
            msg("adoption.not_on_node", t"run this command as root on a member of the cluster on which {product} runs")
        )
    if local and not _is_handed_back(record := _select_one(local, product), dry_run=dry_run, timeout=timeout):
        _print_adopted(record)
        return
    _adopt(product, _inspect(product, node, config, unit), dry_run=dry_run, yes=yes, timeout=timeout)


def _select_one(records: Sequence[pb.Adoption], product: str) -> pb.Adoption:
    if not records:
        raise NotFound(msg("adoption.none", t"no group was adopted from {product}"))
    if len(records) > 1:
        raise Refused(
            msg(
                "adoption.ambiguous",
                "{product} was adopted more than once ({names}); run the command on one of its nodes, with --unit",
                product=product,
                names=", ".join(sorted(min(record.holders) for record in records)),
            )
        )
    return records[0]


def _is_handed_back(record: pb.Adoption, *, dry_run: bool, timeout: float) -> bool:
    """Wait for the end of an earlier command's handover, and clean up if it has left the service with the product."""
    if _wait(record, timeout).phase == AdoptionPhase.ADOPTED:
        return False
    if not dry_run:
        _delete_groups(record, timeout)
    return True


def _inspect(product: str, node: str, config: str, unit: str) -> AdoptionPlan:
    nodes = [obj.node for obj in run_with_client(lambda cluster: cluster.list("Node")).objects]

    def addresses(*, of_witnesses: bool) -> dict[str, tuple[str, ...]]:
        selected = (member for member in nodes if (member.spec.role == pb.NodeSpec.Witness) == of_witnesses)
        return {member.metadata.name: tuple(member.spec.addresses) for member in selected}

    def run_on(member: str, command: Sequence[str]) -> tuple[int, str]:
        result = run_with_client(lambda cluster: run_on_node(cluster, member, list(command)))
        return result.exit_code, result.output

    def describe(member: str) -> str:
        call = service_steps.describe_setup(product, config, unit)
        return run_with_client(lambda cluster: call_step(cluster, member, call))

    inspection = Inspection(
        node, addresses(of_witnesses=False), addresses(of_witnesses=True), run_on, config, unit, describe
    )
    plan = load_product(product).inspect(inspection)
    policy = run_with_client(lambda cluster: cluster.status()).cluster.policy
    fencings = [obj.fencing.metadata.name for obj in run_with_client(lambda cluster: cluster.list("Fencing")).objects]
    review_plan(plan, policy, {member.metadata.name: member.spec.site for member in nodes}, fencings)
    return plan


def _adopt(product: str, plan: AdoptionPlan, *, dry_run: bool, yes: bool, timeout: float) -> None:
    _print_plan(plan, product)
    if plan.obstacles:
        raise Refused(
            msg(
                "adoption.obstacles",
                "the service cannot be taken over in place, and nothing was changed:\n{reasons}",
                reasons=join_texts("\n", (concat("  - ", obstacle) for obstacle in plan.obstacles)),
            )
        )
    manifests = load([("plan", plan.result.render_objects())])
    record = pb.Adoption(
        product=product, id=secrets.token_hex(8), holders=plan.holders, nodes=plan.nodes, settings=plan.settings
    )
    if dry_run or not yes:
        run_with_client(lambda cluster: workflow.begin(cluster, manifests, record, dry_run=True))
    if dry_run:
        return
    if not yes:
        confirm(default=False)
    run_with_client(lambda cluster: workflow.begin(cluster, manifests, record, dry_run=False))
    final = _wait(record, timeout)
    if final.phase == AdoptionPhase.ADOPTED:
        _print_adopted(final)
        return
    failure = msg(
        "adoption.rolled_back",
        "the adoption was rolled back, and {product} still manages the service: {reason}",
        product=product,
        reason=get_prose(final, "failure"),
    )
    try:
        _delete_groups(final, timeout)
    except Refused as error:
        failure = concat(failure, "; ", str(error))
    raise Refused(failure)


def _print_plan(plan: AdoptionPlan, product: str) -> None:
    if plan.result.objects:
        print_message(msg("adoption.plan_objects", "These objects will be created:"))
        click.echo(f"\n{plan.result.render_objects()}")
    in_place = [
        msg("adoption.plan_holder", t"{group} is taken over on {node}, without a restart")
        for group, node in sorted(plan.holders.items())
    ]
    stopped = msg(
        "adoption.plan_stop",
        "{product} is stopped on {names}, and stays off after a reboot",
        product=product,
        names=", ".join(plan.nodes),
    )
    sections = (
        (msg("adoption.plan_skipped", "Not translated:"), plan.result.skipped),
        (msg("adoption.plan_notes", "Differences in behavior:"), plan.result.notes),
        (msg("adoption.plan_steps", "Changes:"), [] if plan.obstacles else [*in_place, stopped, *plan.changes]),
    )
    for heading, lines in sections:
        if lines:
            print_message(heading)
        for line in lines:
            print_message(concat("  - ", to_comment_text(line)))


def _print_adopted(record: pb.Adoption) -> None:
    print_message(
        msg(
            "adoption.done",
            "Adopted: {names}. To hand the service back, run 'hasys protect --from {product} --undo'.",
            names=", ".join(sorted(record.holders)),
            product=record.product,
        )
    )


def _revert(record: pb.Adoption, *, dry_run: bool, yes: bool, timeout: float) -> None:
    if not AdoptionPhase(record.phase).is_final:
        record = _wait(record, timeout)
    if record.phase == AdoptionPhase.ADOPTED:
        planned = run_with_client(lambda cluster: workflow.begin_reversal(cluster, record.id, dry_run=True))
        _print_reversal_plan(planned)
        if not (dry_run or yes):
            confirm(default=False)
        if not dry_run:
            begun = run_with_client(lambda cluster: workflow.begin_reversal(cluster, record.id, dry_run=False))
            record = _wait(begun, timeout)
    if dry_run:
        return
    if record.phase == AdoptionPhase.ADOPTED:
        raise Refused(
            msg(
                "adoption.reversal_abandoned",
                "the reversal was abandoned, and hasys still manages the service: {reason}",
                reason=get_prose(record, "failure"),
            )
        )
    _delete_groups(record, timeout)
    print_message(msg("adoption.reverted", t"{record.product} manages the service again."))


def _print_reversal_plan(record: pb.Adoption) -> None:
    for group, node in sorted(record.holders.items()):
        print_message(
            msg(
                "adoption.reversal_holder",
                "{product} will take over the service of {group} on {node}, without a restart, and the group will be "
                "deleted.",
                product=record.product,
                group=group,
                node=node,
            )
        )
    print_message(
        msg(
            "adoption.reversal_settings",
            "{product} will use its own configuration. Changes that you made to the groups are not carried over.",
            product=record.product,
        )
    )


def _wait(record: pb.Adoption, timeout: float) -> pb.Adoption:
    return run_with_client(lambda cluster: workflow.wait_until_final(cluster, record, timeout, print_message))


def _delete_groups(record: pb.Adoption, timeout: float) -> None:
    run_with_client(lambda cluster: workflow.delete_reverted_objects(cluster, record.id, timeout))
