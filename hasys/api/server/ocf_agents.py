"""Describe the OCF resource agents of this machine for the Nodes service."""

from collections.abc import Iterable, Iterator
from datetime import timedelta

from hasys.api.schema.errors import Fault, Invalid
from hasys.api.schema.kinds import Ref
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import NotFound, Refused
from hasys.ocf.agents import find_agent, load_metadata
from hasys.ocf.environment import split_agent_name
from hasys.ocf.metadata import Action, AgentError, Metadata, Parameter
from hasys.ocf.parameters import ParameterProblem, check_parameters, find_warnings
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_MAX_SECONDS = 10 * 365 * 86400.0
"""The limit for a time in an agent's metadata, so that it fits into a Duration."""


def describe_agent(node: str, request: api.DescribeOcfAgentRequest) -> api.DescribeOcfAgentResponse:
    """Run the agent's ``meta-data`` action, and check the resources of the request against the result.

    The call blocks. Raise ``Invalid`` for a malformed name, ``NotFound`` if the agent is not installed, and ``Refused``
    if its metadata is unusable.
    """
    metadata = _load(node, request.agent)
    return api.DescribeOcfAgentResponse(
        node=node,
        agent=request.agent,
        summary=metadata.summary,
        description=metadata.description,
        parameters=map(_parameter_message, metadata.parameters),
        actions=map(_action_message, metadata.actions),
        faults=[fault.to_proto() for resource in request.check for fault in _find_faults(metadata, resource)],
        warnings=[
            warning.to_proto()
            for resource in request.check
            for warning in _as_faults(resource, find_warnings(metadata, resource.spec.parameters))
        ],
    )


def _load(node: str, agent: str) -> Metadata:
    try:
        split_agent_name(agent)
    except AgentError as error:
        raise Invalid((), error.args[0]) from None
    try:
        find_agent(agent)
    except AgentError as error:
        raise NotFound(concat(node, ": ", error.args[0])) from None
    try:
        return load_metadata(agent)
    except AgentError as error:
        raise Refused(concat(node, ": ", error.args[0])) from None


def _find_faults(metadata: Metadata, resource: pb.OcfResource) -> Iterator[Fault]:
    spec = resource.spec
    # The secret file is not read, because a user with the Editor role could name any file of the machine.
    yield from _as_faults(resource, check_parameters(metadata, spec.parameters, None if spec.secret_file else ()))
    if spec.promotable and not metadata.is_promotable:
        message = msg("ocf_check.not_promotable", "the agent has no promote and demote actions; remove this field")
        yield Fault(_ref(resource), "spec.promotable", message)


def _as_faults(resource: pb.OcfResource, problems: Iterable[ParameterProblem]) -> Iterator[Fault]:
    return (Fault(_ref(resource), f"spec.parameters.{name}", message) for name, message in problems)


def _ref(resource: pb.OcfResource) -> Ref:
    return Ref(resource.DESCRIPTOR.name, resource.metadata.group, resource.metadata.name)


def _parameter_message(parameter: Parameter) -> api.OcfAgentParameter:
    return api.OcfAgentParameter(
        name=parameter.name,
        type=parameter.type,
        required=parameter.required and not parameter.default and not parameter.deprecated,
        default_value=parameter.default,
        summary=parameter.summary,
        description=parameter.description,
        choices=parameter.options,
        deprecated=parameter.deprecated,
    )


def _action_message(action: Action) -> api.OcfAgentAction:
    message = api.OcfAgentAction(name=action.name, role=action.role, depth=action.depth)
    for field, seconds in ((message.timeout, action.timeout), (message.interval, action.interval)):
        if seconds:
            field.FromTimedelta(timedelta(seconds=min(seconds, _MAX_SECONDS)))
    return message
