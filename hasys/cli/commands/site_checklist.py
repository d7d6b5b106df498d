"""``hasys cluster site checklist``: print the steps for a takeover by another site."""

from collections.abc import Iterator, Sequence

import click
from rich.cells import cell_len, set_cell_size

from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.sites.switchover import FIRST_SITE_LABEL

PAGE_COLUMNS = 78
_MAX_SERVICES = 8
"""The number of services that are listed individually. More would not fit on the page."""


@click.command("checklist")
@click.argument("site", default="")
@click.option(
    "--call",
    multiple=True,
    metavar="TEXT",
    help="A contact to print on the page, such as 'Kim, 010-1234-5678'. Can be repeated.",
)
@context_option
def checklist(site: str, call: Sequence[str]) -> None:
    """Print a one-page checklist for the loss of the primary site.

    The page lists the steps by which SITE takes over, and is meant for the server room. Print it while the cluster is
    healthy, and again after each change: hasys cluster site checklist | lp. For Korean, set HASYS_LANG=ko.
    """
    status, addresses, dns_names = run_with_client(_fetch_checklist_data)
    for line in render_checklist(status, _choose_recovery_node(status, site), addresses, dns_names, call):
        click.echo(line)


async def _fetch_checklist_data(
    cluster: ClusterClient,
) -> tuple[api.StatusResponse, list[pb.VirtualIP], list[pb.DnsName]]:
    addresses = [obj.virtual_ip for obj in (await cluster.list("VirtualIP")).objects]
    dns_names = [obj.dns_name for obj in (await cluster.list("DnsName")).objects]
    return await cluster.status(), addresses, dns_names


def _choose_recovery_node(status: api.StatusResponse, site: str) -> api.NodeView:
    """Return the node at another site on which the operator is to run the recovery if the primary site is lost.

    Raise ``Refused`` unless exactly one site matches.
    """
    remote_nodes = [node for node in status.nodes if node.site != status.cluster.home and node.role != "Witness"]
    candidates = [node for node in remote_nodes if site in ("", node.site, node.name)]
    if len({node.site for node in candidates}) != 1:
        sites = ", ".join(sorted({node.site or node.name for node in remote_nodes}))
        raise Refused(
            msg("cli_checklist.choose_site", t"specify the site that is to take over: {sites}")
            if sites
            else msg(
                "cli_checklist.single_site",
                "all nodes are at one site; add a node at another site with 'hasys node add --site'",
            )
        )
    return candidates[0]


def render_checklist(
    status: api.StatusResponse,
    recovery_node: api.NodeView,
    addresses: Sequence[pb.VirtualIP],
    dns_names: Sequence[pb.DnsName],
    contacts: Sequence[str],
) -> Iterator[str]:
    """Yield the lines of the disaster recovery checklist: at most 80 columns and 60 lines, also in Korean."""
    cluster, primary_site = status.cluster, status.cluster.home or FIRST_SITE_LABEL
    yield f"{translate('SITE LOSS CHECKLIST')}   {cluster.name}   {cluster.time.ToDatetime():%Y-%m-%d}"
    yield "=" * PAGE_COLUMNS
    for site in (cluster.home, recovery_node.site):
        site_nodes = [f"{node.name} {', '.join(node.addresses[:1])}" for node in status.nodes if node.site == site]
        yield from _truncate_to_page_width(
            f"{set_cell_size(translate(site or FIRST_SITE_LABEL), 16)}  {'   '.join(site_nodes)}"
        )
    contact_fields = [*contacts, *["_" * 24] * max(0, 2 - len(contacts))]
    yield from _truncate_to_page_width(f"{set_cell_size(translate('Call first'), 16)}  {'   '.join(contact_fields)}")
    yield ""
    yield f"1. {translate('IS IT REALLY LOST?')}"
    yield from _step_lines(
        msg(
            "cli_checklist.call_primary", "Call {site}. Is it down, or has only the WAN link failed?", site=primary_site
        )
    )
    yield from _step_lines(
        msg(
            "cli_checklist.stop_if_serving",
            "If {site} still serves its clients, stop here and do nothing.",
            site=primary_site,
        ),
        msg("cli_checklist.on_node", "On {node}:", node=recovery_node.name),
    )
    yield "        hasys status"
    yield from _note_lines(msg("cli_checklist.stop_if_leader", "If it shows a leader, stop here. Nothing is lost."))
    yield ""
    yield f"2. {translate('ANOTHER SITE TAKES OVER')}"
    yield from _step_lines(
        msg(
            "cli_checklist.recover",
            "On {node}, as root. It shows what will be lost and asks first:",
            node=recovery_node.name,
        )
    )
    yield "        hasys cluster site recover"
    yield from _note_lines(
        msg("cli_checklist.recover_early", "It requires 10 minutes without contact. If you know the others are off:")
    )
    yield "        hasys cluster site recover --others-are-off"
    yield from _step_lines(msg("cli_checklist.check_groups", "Each of these must be Running in 'hasys status':"))
    yield from _recoverable_group_lines(status, recovery_node, addresses, dns_names)
    yield ""
    yield f"3. {translate('THE LOST SITE RETURNS')}"
    yield from _step_lines(
        msg("cli_checklist.power_on", "Power on its servers. They step down and resync automatically.")
    )
    yield from _note_lines(
        msg(
            "cli_checklist.do_not_confirm",
            "Without the link, its groups wait. Never run 'hasys cluster site confirm'.",
        )
    )
    yield from _step_lines(
        msg("cli_checklist.yield", "If 'hasys status' shows both sites serving, on the site that is to stop:")
    )
    yield "        hasys cluster site yield"
    yield from _step_lines(
        msg("cli_checklist.move_back", "When all nodes are Ready, move back at a quiet time. It asks first:")
    )
    primary_node = next(
        (node.name for node in status.nodes if node.site == cluster.home and node.role != "Witness"), ""
    )
    yield f"        hasys cluster site move {cluster.home or primary_node}"
    yield ""
    yield translate(
        msg(
            "cli_checklist.signatures",
            "Done by ____________________   at ____________   decided by ____________________",
        )
    )


def _recoverable_group_lines(
    status: api.StatusResponse,
    recovery_node: api.NodeView,
    addresses: Sequence[pb.VirtualIP],
    dns_names: Sequence[pb.DnsName],
) -> Iterator[str]:
    site_nodes = {node.name for node in status.nodes if node.site == recovery_node.site}
    recoverable = [group for group in status.groups if site_nodes & set(group.nodes)]
    for group in recoverable[:_MAX_SERVICES]:
        node = min(site_nodes & set(group.nodes))
        group_addresses = [
            ip.spec.address for ip in addresses if ip.metadata.group == group.name and applies_to_node(ip.spec, node)
        ]
        group_names = [name.spec.name for name in dns_names if name.metadata.group == group.name]
        yield from _truncate_to_page_width(
            f"        [ ] {group.name}   "
            f"{'  '.join([*group_names, *(address.partition('/')[0] for address in group_addresses)])}"
        )
    if len(recoverable) > _MAX_SERVICES:
        yield (
            "        [ ] "
            + translate(msg("cli_checklist.more_groups", "and {count} more", count=len(recoverable) - _MAX_SERVICES))
        )
    unrecoverable = [group.name for group in status.groups if group not in recoverable]
    if unrecoverable:
        yield from _truncate_to_page_width(f"    {translate('Cannot run at this site:')} {', '.join(unrecoverable)}")


def _step_lines(*texts: str) -> Iterator[str]:
    for text in texts:
        yield f"[ ] {translate(text)}"


def _note_lines(text: str) -> Iterator[str]:
    yield f"    {translate(text)}"


def _truncate_to_page_width(line: str) -> Iterator[str]:
    """Yield the line truncated to the page width, so that a long list of names cannot break the layout."""
    yield (line if cell_len(line) <= PAGE_COLUMNS else set_cell_size(line, PAGE_COLUMNS)).rstrip()
