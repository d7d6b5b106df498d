"""The ``Modules`` service, which lists the parameters of modules and generates manifests from the answers."""

import asyncio
import shlex
from collections.abc import Mapping

from hasys.api.schema.string_formats import check_label
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.errors import Refused
from hasys.modules import signed_archive, templates
from hasys.modules.builtin import builtin_modules, parse_with_parts
from hasys.modules.definition import Module, Parameter, is_condition_met


def module_to_proto(module: Module, signer: str = "") -> pb.Module:
    """Convert a module to the message from which the web interface builds its form."""
    message = pb.Module(name=module.name, title=module.title, about=module.about, version=module.version, signer=signer)
    for parameter in module.parameters:
        message.questions.add(
            name=parameter.name, type=parameter.type, title=parameter.title, help=parameter.help,
            default=parameter.default, of=parameter.choices, when=parameter.when,
            optional=parameter.optional, found=_needs_autodetection(parameter), advanced=parameter.advanced,
        )  # fmt: skip
    return message


class Modules:
    """Serves the module library to every logged-in user. No method contacts a cluster."""

    async def list(self, request: pb.ListModulesRequest, requester: Requester) -> pb.ListModulesResponse:
        """Return the built-in modules, or the module in an archive. Raises ``Refused`` for an invalid archive."""
        if request.archive:
            return pb.ListModulesResponse(modules=[module_to_proto(*await asyncio.to_thread(_unpack, request.archive))])
        modules = await asyncio.to_thread(builtin_modules)
        return pb.ListModulesResponse(modules=map(module_to_proto, modules.values()))

    async def make(self, request: pb.MakeRequest, requester: Requester) -> pb.Made:
        """Generate a manifest from a module and the parameter values that the user entered.

        Raises ``Refused`` for an unknown module or an invalid group or node list.

        Errors in the answers are part of the response, so that the form can show them.
        """
        module = (await asyncio.to_thread(builtin_modules)).get(request.module)
        if request.archive:
            module, _ = await asyncio.to_thread(_unpack, request.archive)
        if module is None:
            raise Refused(
                msg("manager_api.unknown_module", "module {module!r} does not exist", module=request.module[:40])
            )
        if fault := check_label(request.group):
            raise Refused(fault)
        if not request.nodes:
            raise Refused(msg("manager_api.nodes_missing", "specify the nodes that may run the group"))
        return validate_and_render_command(module, request)


def _unpack(archive: bytes) -> tuple[Module, str]:
    """Return the module in a signed archive and the fingerprint of its signer. Nothing in the archive is run."""
    source = msg("manager_api.uploaded_file", "the uploaded file")
    files, signer = signed_archive.unpack(archive, source)
    return parse_with_parts(files, source), signer


def validate_and_render_command(module: Module, request: pb.MakeRequest) -> pb.Made:
    """Validate the answers and return the install command.

    The manifest and the preparation steps are included only if nothing has to be detected or created on a node.
    """
    answers: dict[str, str] = {}
    faults: dict[str, str] = {}
    is_complete = True
    for parameter in module.parameters:
        if is_condition_met(parameter.when, answers):
            fallback = parameter.default if parameter.advanced and not _needs_autodetection(parameter) else ""
            answer = answers[parameter.name] = request.answers.get(parameter.name, "").strip() or fallback
            if not answer and _needs_autodetection(parameter):
                is_complete = False
                continue
            try:
                parameter.parse(answer)
            except Refused as error:
                faults[parameter.name] = str(error)
    if faults:
        return pb.Made(faults=faults, codes=encode_codes(*faults.values()))
    is_complete = is_complete and not templates.needs_new_volume(
        answers
    )  # only the install command can create a volume
    variables = {**answers, "group": request.group}
    steps = [step.run for step in module.prepare if is_condition_met(step.when, answers)]
    return pb.Made(
        command=_install_command(module, request, answers),
        text=templates.render_manifest(module, answers, request.group, request.nodes) if is_complete else "",
        before=[
            shlex.join(templates.substitute_placeholders(argument, variables) for argument in argv) for argv in steps
        ]
        if is_complete
        else (),
        notes=templates.render_post_install_notes(module, answers, request.group),
    )


def _needs_autodetection(parameter: Parameter) -> bool:
    """Return whether a module parameter left empty must be detected on the server instead of taking the default.

    With a guessed directory, for example, the wrong data would be replicated and the right data lost. A parameter that
    is both optional and advanced names something that most servers do not have.
    """
    return bool(parameter.find) and parameter.type != "choice" and not (parameter.optional and parameter.advanced)


def _install_command(module: Module, request: pb.MakeRequest, answers: Mapping[str, str]) -> str:
    """Return the ``hasys protect --module`` command for the answers.

    Empty answers and unchanged choices that can be detected are omitted, so that the command detects them on the
    server. So are the defaults of advanced parameters.
    """
    defaults = {
        item.name: item.default for item in module.parameters if (item.type == "choice" if item.find else item.advanced)
    }
    argv = ["hasys", "protect", "--module", module.name, "--group", request.group]
    argv += [argument for node in request.nodes for argument in ("--node", node)]
    assignments = (f"{name}={answer}" for name, answer in answers.items() if answer and answer != defaults.get(name))
    return shlex.join([*argv, *(argument for item in assignments for argument in ("--set", item))])
