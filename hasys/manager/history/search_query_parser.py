"""Parse the search syntax for events, which consists of plain words and ``field:value`` filters."""

import re
from collections.abc import Callable

from hasys.api.schema.errors import Invalid
from hasys.manager.history.search_index_tokenizer import SearchQuery, SearchTerm, field_term, parse_term
from hasys.model.coded_messages import msg
from hasys.model.event_catalog import Severity
from hasys.model.terms import SEARCH_KEYS, api_name, api_reason

FILTER_FIELDS = ("reason", "node", "group", "cluster", "grade", "person")
_MAX_TOKENS = 50
_TOKEN = re.compile(r'(-?)(?:(\w+):("[^"]*"?|\S*)|("[^"]*"?|\S+))')


def parse_query(query: str, resolve_cluster: Callable[[str], list[str]]) -> SearchQuery:
    """Parse a query such as ``reason:NodeLost reason:NodeFenced -node:n1 gateway``. Raises ``Invalid``.

    Several values for the same field are alternatives. All other terms must match together, and a leading ``-`` negates
    a term. ``resolve_cluster`` returns the IDs of the clusters that have a given name.
    """
    tokens = list(_TOKEN.finditer(query))
    if len(tokens) > _MAX_TOKENS:
        raise Invalid(
            (), msg("event_history.too_many_terms", "search: at most {limit} terms are allowed", limit=_MAX_TOKENS)
        )
    fields: dict[str, list[SearchTerm]] = {}
    required: list[tuple[SearchTerm, ...]] = []
    excluded: list[SearchTerm] = []
    for token in tokens:
        negated, field, value = token[1] == "-", (token[2] or "").lower(), (token[3] or token[4] or "").strip('"')
        field = api_name(field, SEARCH_KEYS)
        if field in FILTER_FIELDS:
            if not value:
                continue  # the user is still typing
            terms = _terms_for_field_filter(field, value, resolve_cluster)
            excluded.extend(terms) if negated else fields.setdefault(field, []).extend(terms)
            continue
        for text in (token[0].lstrip("-") if field else value).replace('"', " ").split():
            if (term := parse_term(text)) is not None:
                excluded.append(term) if negated else required.append((term,))
    if excluded and not (fields or required):
        required.append(tuple(SearchTerm(field_term("grade", severity)) for severity in Severity))
    return SearchQuery((*map(tuple, fields.values()), *required), tuple(excluded))


def _terms_for_field_filter(field: str, value: str, resolve_cluster: Callable[[str], list[str]]) -> list[SearchTerm]:
    """Return the alternative search terms for one ``field:value`` filter."""
    if field == "grade" and value.capitalize() not in tuple(Severity):
        raise Invalid(
            (),
            msg(
                "event_history.severity_invalid",
                "severity:{value}: must be one of {names}",
                value=value[:40],
                names=", ".join(Severity),
            ),
        )
    if field == "cluster":
        return [SearchTerm(field_term(field, cluster_id)) for cluster_id in resolve_cluster(value) or [value]]
    if field == "group" and "/" in value:  # group names are unique only within a cluster
        cluster, _, group = value.partition("/")
        return [
            SearchTerm(field_term("seen", f"{cluster_id}/{group}"))
            for cluster_id in resolve_cluster(cluster) or [cluster]
        ]
    return [SearchTerm(field_term(field, api_reason(value) if field == "reason" else value))]
