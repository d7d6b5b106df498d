"""An example cluster for ``hasys top``, and a helper that reads its screen as plain characters without colors."""

from hasys.cli.top.app import TopApp
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.samples import contract_view, web_group, web_ip

TERMINAL_SIZE = (80, 24)
"""The smallest terminal that must be supported."""


def screen_text(app: TopApp) -> str:
    """Return the text of all lines on the screen."""
    strips = app.screen._compositor.render_strips(app.size)
    return "\n".join(strip.text.rstrip() for strip in strips).rstrip()


def web_app(state: str = "Running") -> pb.Application:
    """Return an application of the group ``web`` that starts after its virtual IP."""
    program = pb.Application()
    program.metadata.name, program.metadata.group = "web-app", "web"
    program.spec.after.append("web-ip")
    program.status.node, program.status.state = "n1", state
    return program


def make_event(number: int, reason: str, message: str, group: str = "web", node: str = "n1") -> pb.Event:
    """Return an event whose name, version and time derive from ``number``."""
    result = pb.Event(type="Normal", reason=reason, message=message, node=node)
    result.metadata.name, result.metadata.resource_version = f"e{number}", number
    result.regarding.kind, result.regarding.name = "Group", group
    result.time.seconds = 1_800_000_000 + number
    return result


def example_view() -> api.StatusResponse:
    """Return the contract's example status with a second node, a witness, a failed application and a monitor."""
    status = contract_view()
    status.nodes.add(name="n2", role="Voter", state="Ready", version="0.1.0").guard.armed = True
    status.nodes.add(name="w", role="Witness", state="Ready", version="0.1.0")
    status.groups[0].resources.add(kind="Application", name="web-app", node="n1", state="Failed", message="it ended")
    status.groups[0].monitors.add(name="page", watches="http", node="n1", state="Ok", message="200", action="Failover")
    return status


def example_objects() -> list[pb.Group | pb.VirtualIP | pb.Application | pb.Event]:
    """Return the objects that match :func:`example_view`."""
    program = web_app("Failed")
    program.status.exit_code, program.status.exited = 3, True
    program.status.output, program.status.message = "first line\nno such page\n", "it ended with 3"
    group = web_group()
    group.status.assignment.cause = "preferred node"
    assigned = make_event(1, "GroupAssigned", "web goes to n1: preferred node")
    return [group, web_ip(), program, assigned, make_event(2, "GroupRunning", "web runs on n1")]


__all__ = ["TERMINAL_SIZE", "example_objects", "example_view", "make_event", "screen_text", "web_app"]
