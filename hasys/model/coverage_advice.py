"""The descriptions of data and services that an application has outside its group, with the commands that add them."""

import re

from hasys.model.coded_messages import msg

_SHELL_SPECIAL = re.compile(r"[^\w@%+=:,./-]")


def describe_unreplicated(group: str, path: str, active: str) -> str:
    """Describe a directory whose data is on the Active."""
    return msg(
        "difference.not_replicated",
        "{path} is not replicated, so its data would stay on {node}; {advice}",
        path=path,
        node=active,
        advice=_advise_adding(group, path, active),
    )


def describe_left_behind(group: str, path: str, active: str, standby: str) -> str:
    """Describe a directory whose data is on another node. Adding it at once would put that data into the quarantine."""
    return msg(
        "difference.left_behind",
        "{path} is not replicated, and its data stayed on {standby}; first copy those files to {active}, then {advice}",
        path=path,
        standby=standby,
        active=active,
        advice=_advise_adding(group, path, active),
    )


def describe_divided(group: str, path: str, active: str, standby: str) -> str:
    """Describe a directory that has different data on two nodes."""
    return msg(
        "difference.divided",
        "{path} is not replicated, and {active} and {standby} have different files in it; first copy what you need "
        "from {standby} to {active}, then {advice}",
        path=path,
        standby=standby,
        active=active,
        advice=_advise_adding(group, path, active),
    )


def describe_single_file(group: str, path: str, node: str) -> str:
    """Describe a data file in a directory that cannot be replicated."""
    return msg(
        "difference.file_not_replicated",
        "{path} on {node} is not replicated; move it into a replicated directory, or ignore it with "
        "'hasys protect --group {group} --skip {argument}'",
        path=path,
        node=node,
        group=group,
        argument=_escape(path),
    )


def describe_outside_service(group: str, unit: str, node: str, other_group: str) -> str:
    """Describe a local service that the group uses. ``other_group`` is the group that runs it, if any."""
    if other_group:
        return msg(
            "difference.service_in_other_group",
            "{group} uses {unit} on {node}, which moves separately with group {other}; merge the groups with "
            "'hasys protect --group {group} --merge {other}', or ignore it with "
            "'hasys protect --group {group} --skip {unit}'",
            group=group,
            unit=_escape(unit),
            node=node,
            other=other_group,
        )
    return msg(
        "difference.service_outside",
        "{group} uses {unit} on {node}, which does not move with it; while the group runs on {node}, add the service "
        "there with 'hasys protect {unit} --group {group}', or ignore it with "
        "'hasys protect --group {group} --skip {unit}'",
        group=group,
        unit=_escape(unit),
        node=node,
    )


def describe_outside_job(group: str, name: str, node: str) -> str:
    """Describe a scheduled job that uses the group."""
    return msg(
        "difference.job_outside",
        "the job {name} on {node} uses {group}, but does not move with it; while the group runs on {node}, add the job "
        "there with 'hasys protect --group {group} --path {name}', or ignore it with "
        "'hasys protect --group {group} --skip {name}'",
        group=group,
        name=_escape(name),
        node=node,
    )


def _advise_adding(group: str, path: str, active: str) -> str:
    return msg(
        "difference.add_path",
        "add it on {node} with 'hasys protect --group {group} --path {path}', or ignore it with "
        "'hasys protect --group {group} --skip {path}'",
        node=active,
        group=group,
        path=_escape(path),
    )


def _escape(word: str) -> str:
    """Escape a word that the application chose for a shell. Quotes would be confused with those around the command."""
    return _SHELL_SPECIAL.sub(r"\\\g<0>", word)
