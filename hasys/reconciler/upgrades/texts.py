"""The texts that the gate, the poll and the job have in common."""

from collections.abc import Iterable, Mapping

from hasys.model.coded_messages import join_texts, msg

MAX_LISTED = 4


def list_names(names: Iterable[str]) -> str:
    return ", ".join(list(names)[:MAX_LISTED])


def list_versions(versions: Mapping[str, str]) -> str:
    names = [f"{name} {version}" for name, version in versions.items()]
    return join_texts(", ", [*names[:MAX_LISTED], *["..."] * (len(names) > MAX_LISTED)])


def describe_too_old(node: str, names: Iterable[str]) -> str:
    return msg(
        "upgrades.older",
        "{node} has an older version of {names} than the data needs; upgrade it",
        node=node,
        names=list_names(names),
    )


def describe_accepted(names: Iterable[str]) -> str:
    return msg(
        "upgrades.accepted",
        "an accepted difference lets an older version of {names} run on data that a newer one has used",
        names=list_names(names),
    )
