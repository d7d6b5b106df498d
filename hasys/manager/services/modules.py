"""Modules for the page: what each asks, and the manifest that it makes of the answers."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping

from hasys.api.schema.formats import check_label
from hasys.manager.calls import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.modules import filling
from hasys.modules.module import Module, Parameter, is_condition_met
from hasys.modules.shelf import builtin_modules


def module_message(module: Module) -> pb.Module:
    """As the page shows it."""
    message = pb.Module(name=module.name, title=module.title, about=module.about)
    for parameter in module.parameters:
        message.questions.add(
            name=parameter.name, type=parameter.type, title=parameter.title, help=parameter.help, default=parameter.default, of=parameter.choices, when=parameter.when,
            optional=parameter.optional, found=_is_detected(parameter),
        )  # fmt: skip
    return message


class Modules:
    """For everybody who has logged in: no cluster is asked."""

    async def list(self, request: pb.ListModulesRequest, requester: Requester) -> pb.ListModulesResponse:
        modules = await asyncio.to_thread(builtin_modules)
        return pb.ListModulesResponse(modules=map(module_message, modules.values()))

    async def make(self, request: pb.MakeRequest, requester: Requester) -> pb.Made:
        """What is wrong with an answer is an answer too: the form shows it. Raises ``Refused``."""
        module = (await asyncio.to_thread(builtin_modules)).get(request.module)
        if module is None:
            raise Refused(f"there is no module {request.module[:40]!r}")
        if fault := check_label(request.group):
            raise Refused(fault)
        if not request.nodes:
            raise Refused("name the nodes that may run it")
        return render_module(module, request)


def render_module(module: Module, request: pb.MakeRequest) -> pb.Made:
    """Pure."""
    answers: dict[str, str] = {}
    faults: dict[str, str] = {}
    is_complete = True
    for parameter in module.parameters:
        if is_condition_met(parameter.when, answers):
            answer = answers[parameter.name] = request.answers.get(parameter.name, "").strip()
            if not answer and _is_detected(parameter):
                is_complete = False
                continue
            try:
                parameter.parse(answer)
            except Refused as error:
                faults[parameter.name] = str(error)
    if faults:
        return pb.Made(faults=faults)
    is_complete = is_complete and not filling.needs_new_volume(answers)  # the command makes it
    variables = {**answers, "group": request.group}
    steps = [step.run for step in module.prepare if is_condition_met(step.when, answers)]
    return pb.Made(
        command=_install_command(module, request, answers),
        text=filling.render_manifest(module, answers, request.group, request.nodes) if is_complete else "",
        before=[shlex.join(filling.substitute(argument, variables) for argument in argv) for argv in steps]
        if is_complete
        else (),
        notes=filling.render_notes(module, answers, request.group),
    )


def _is_detected(parameter: Parameter) -> bool:
    """What the server knows better than a guess: a wrong folder would be kept the same, and the right one lost."""
    return bool(parameter.find) and parameter.type != "choice"


def _install_command(module: Module, request: pb.MakeRequest, answers: Mapping[str, str]) -> str:
    """What was left as it is proposed is looked for on the server."""
    defaults = {item.name: item.default for item in module.parameters if item.find and item.type == "choice"}
    argv = ["hasys", "module", "install", module.name, "--group", request.group]
    argv += [argument for node in request.nodes for argument in ("--node", node)]
    assignments = (f"{name}={answer}" for name, answer in answers.items() if answer and answer != defaults.get(name))
    return shlex.join([*argv, *(argument for item in assignments for argument in ("--set", item))])
