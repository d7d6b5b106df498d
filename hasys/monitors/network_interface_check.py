"""Check that this node's interfaces are up and have a carrier, and that its addresses are present."""

import ipaddress
from collections.abc import Mapping

from hasys.model.coded_messages import concat, msg
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.base import Check, CheckResult, combine_errors
from hasys.v1 import monitors_pb2 as mpb


class NetworkCheck(Check):
    """Checks network interfaces, each given by its name or by one of its addresses."""

    def __init__(self, spec: mpb.NetworkMonitor, agent: AgentState) -> None:
        self._spec = spec
        self._agent = agent

    async def run(self) -> CheckResult:
        errors: dict[str, str] = {name: _interface_error(name, self._agent) for name in self._spec.interfaces}
        for text in self._spec.addresses:
            address = str(ipaddress.ip_address(text))
            interface = self._agent.interface_of(address)
            errors[address] = (
                _interface_error(interface, self._agent) if interface else _address_missing_message(address)
            )
        return combine_errors(self._spec.need, errors)


class AddressAssignedCheck(Check):
    """Checks that the given addresses are assigned to this node."""

    def __init__(self, spec: mpb.IpMonitor, agent: AgentState) -> None:
        self._spec = spec
        self._agent = agent

    async def run(self) -> CheckResult:
        errors = {text: _address_error(str(ipaddress.ip_address(text)), self._agent) for text in self._spec.addresses}
        return combine_errors(self._spec.need, errors)


class VirtualIPCheck(Check):
    """Checks that the group's virtual IPs are assigned to interfaces that have a carrier.

    hasys restores a lost virtual IP by itself, so a failure of this check means that the repair did not help.
    """

    def __init__(self, spec: mpb.VirtualIPMonitor, agent: AgentState, group: str) -> None:
        self._spec = spec
        self._agent = agent
        self._group = group

    async def run(self) -> CheckResult:
        addresses: Mapping[str, str] = self._agent.virtual_ips(self._group)
        names = self._spec.resources or sorted(addresses)
        errors = {
            name: _address_error(addresses[name], self._agent, needs_carrier=True)
            if name in addresses
            else msg("check.virtual_ip_missing", t"the group has no virtual IP {name}")
            for name in names
        }
        return combine_errors(self._spec.need, errors)


def _address_error(address: str, agent: AgentState, *, needs_carrier: bool = False) -> str:
    """Return the reason why ``address`` is not usable on this node, or "" if it is.

    The address's interface must be up. With ``needs_carrier`` it must also have a carrier.
    """
    interface = agent.interface_of(address)
    if not interface:
        return _address_missing_message(address)
    link = agent.link(interface)
    error = _interface_error(interface, agent) if needs_carrier or link is None or not link.up else ""
    return concat(address, ": ", error) if error else ""


def _address_missing_message(address: str) -> str:
    return msg("check.address_missing", t"address {address} is not on this node")


def _interface_error(name: str, agent: AgentState) -> str:
    link = agent.link(name)
    if link is None:
        return msg("check.interface_missing", t"interface {name} does not exist")
    if not link.up:
        return msg("check.interface_down", t"interface {name} is down")
    return "" if link.carrier else msg("check.interface_no_carrier", t"interface {name} has no carrier")
