"""Give each site its own virtual IP in a module's manifest, when some servers are in other networks."""

from collections.abc import Iterator, Mapping, Sequence

import yaml

_DOCUMENT_SEPARATOR = "---\n"


def add_site_addresses(
    text: str, address: str, local_nodes: Sequence[str], remote_sites: Mapping[str, tuple[str, Sequence[str]]]
) -> str:
    """Return the manifest ``text`` with one virtual IP for each site.

    The virtual IP with ``address`` is restricted to ``local_nodes``. A copy follows it for each entry of
    ``remote_sites``, which maps a site to its address and its nodes.
    """
    documents = text.split(_DOCUMENT_SEPARATOR)
    if any(_is_farm(document) for document in documents):  # every node of a farm holds the address
        return text
    expansions = (_expand_virtual_ip_per_site(document, address, local_nodes, remote_sites) for document in documents)
    return _DOCUMENT_SEPARATOR.join(part for expansion in expansions for part in expansion)


def _is_farm(text: str) -> bool:
    mode = _mapping_fields(_mapping_fields(yaml.compose(text, Loader=yaml.SafeLoader)).get("spec")).get("mode")
    return mode is not None and mode.value == "Farm"


def _expand_virtual_ip_per_site(
    text: str, address: str, local_nodes: Sequence[str], remote_sites: Mapping[str, tuple[str, Sequence[str]]]
) -> Iterator[str]:
    """Yield the document unchanged or, if it is the virtual IP with ``address``, one variant for each site."""
    fields = _mapping_fields(yaml.compose(text, Loader=yaml.SafeLoader))
    spec = fields.get("spec")
    address_node = _mapping_fields(spec).get("address") if fields["kind"].value == "VirtualIP" else None
    if not isinstance(spec, yaml.MappingNode) or address_node is None or address_node.value != address:
        yield text
        return
    separator = ", " if spec.flow_style else "\n" + " " * spec.start_mark.column
    name = _mapping_fields(fields["metadata"])["name"]
    yield _replace_yaml_nodes(text, {address_node: f"{address}{separator}nodes: [{', '.join(local_nodes)}]"})
    for site, (site_address, nodes) in remote_sites.items():
        yield _replace_yaml_nodes(
            text, {name: f"{name.value}-{site}", address_node: f"{site_address}{separator}nodes: [{', '.join(nodes)}]"}
        )


def _mapping_fields(node: yaml.Node | None) -> dict[str, yaml.Node]:
    return {key.value: value for key, value in node.value} if isinstance(node, yaml.MappingNode) else {}


def _replace_yaml_nodes(text: str, replacements: Mapping[yaml.Node, str]) -> str:
    """Return ``text`` with the source of each given YAML node replaced."""
    for node in sorted(replacements, key=lambda item: -item.start_mark.index):
        text = text[: node.start_mark.index] + replacements[node] + text[node.end_mark.index :]
    return text
