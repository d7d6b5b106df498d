"""``hasys node volume STEP``: one step on this node, for a command that drives both. One line of JSON in and out."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeAlias

import click

from hasys.cli.localnode import local_node
from hasys.cli.volume import changing, machine, making, mending, moving, plan
from hasys.disks.device import number_of
from hasys.disks.names import stable_name
from hasys.drbd import Down
from hasys.model.drbd import Volume
from hasys.model.errors import Refused
from hasys.quarantine import Origin, Quarantine

Answer: TypeAlias = dict[str, Any]


def check(name: str, disk: str, size: int, fs: str) -> Answer:
    """Can this node have a copy? Nothing is changed, but that DRBD is loaded."""
    if not shutil.which(making.MAKE[fs][0]):
        package = "xfsprogs" if fs == "xfs" else "e2fsprogs"
        raise Refused(f"{making.MAKE[fs][0]} is missing: apt install {package}")
    version = machine.version()
    begun = machine.plan_of(name)
    minors, ports = machine.taken()
    answer: Answer = {"host": os.uname().nodename, "drbd": version, "minors": minors, "ports": ports}
    if begun is not None:
        known = {"disk": stable_name(disk, number_of(disk))} if disk else {}  # as the plan has it
        return {**answer, **known, "plan": begun.to_json()}
    if disk:
        answer["disk"], answer["size"] = machine.free_disk(disk)
    else:
        making.new_image(str(machine.IMAGES / f"{name}.img"), size)
    return answer


def make(text: str, node: str) -> Answer:
    making.make(plan.from_json(text), node)
    return {}


def first(text: str) -> Answer:
    making.first(plan.from_json(text))
    return {}


def used(folder: str) -> Answer:
    return {"bytes": moving.used(folder)}


def fill(text: str, folder: str) -> Answer:
    return {"filled": moving.fill(plan.from_json(text), folder)}


def state(resource: str, device: str) -> Answer:
    """As DRBD tells it here."""
    try:
        volume = machine.look(resource, device)
    except Down as e:
        return {"down": str(e)}
    return told(volume)


def told(volume: Volume) -> Answer:
    """A volume in words for the other side; amounts in KiB."""
    peers = [
        {"name": p.name, "state": p.state, "role": p.role, "disk": p.disk, "behind": p.out_of_sync, "left": p.left}
        for p in volume.copies
    ]
    return {"role": volume.role, "disk": volume.disk, "size": volume.size, "peers": peers}


def connect(resource: str, device: str, tries: int, every: float) -> Answer:
    return {"why": mending.connect(resource, device, tries, every)}


def let_go(resource: str, device: str) -> Answer:
    mending.let_go(resource, device)
    return {}


def set_aside(resource: str, device: str, folder: str, offset: int) -> Answer:
    done, size, image = mending.set_aside(resource, device, folder, offset, making.LONG)
    return {"done": done, "size": size, "image": image}


def quarantine(group: str, name: str, device: str, image: str) -> Answer:
    """List the image of a split-brain victim in this node's quarantine."""
    origin = Origin("ReplicatedVolume", group, name, device, "this replica lost a split brain")
    return {"id": Quarantine(local_node().quarantine_index).register(origin, Path(image)).id}


def discard(resource: str) -> Answer:
    mending.discard(resource)
    return {}


def verify(resource: str, device: str) -> Answer:
    return told(mending.verify(resource, device, making.LONG))


def renew(resource: str, device: str) -> Answer:
    return told(mending.renew(resource, device, making.LONG))


def known(name: str) -> Answer:
    """The plan of what hasys made here under this name."""
    found = machine.plan_of(name) if machine.CONFIG.is_dir() else None
    return {} if found is None else {"plan": found.to_json()}


def may_extend(name: str, node: str, size: int) -> Answer:
    changing.may_extend(_planned(name).side(node), size)
    return {}


def extend(name: str, node: str, size: int) -> Answer:
    changing.extend(_planned(name).side(node), size)
    return {}


def grow(resource: str, device: str) -> Answer:
    before, after = changing.grow(resource, device)
    return {"before": before, "after": after}


def unmake(name: str, node: str, erase: bool) -> Answer:
    return {"left": changing.unmake(_planned(name), node, erase=erase)}


def _planned(name: str) -> plan.Plan:
    """Raises :class:`Refused`."""
    found = machine.plan_of(name)
    if found is None:
        raise Refused(f"{name} was not made by hasys: change it with the tools that made it")
    return found


STEPS: dict[str, Callable[..., Answer]] = {
    step.__name__: step
    for step in (
        check, make, first, used, fill, state, connect, let_go, set_aside, quarantine, discard, verify, renew, known,
        may_extend, extend, grow, unmake,
    )
}  # fmt: skip


def here(step: str, arguments: str) -> None:
    """Do it and print the answer. Raises ``HasysError``."""
    if os.geteuid() != 0:
        raise Refused("only root can do this: type it as root, or with sudo")
    if step not in STEPS:
        raise Refused(f"{step}: this node has another version of hasys: install the same on all")
    try:
        known = json.loads(arguments)
        answer = STEPS[step](**known)
    except (TypeError, ValueError) as e:
        raise Refused(f"{step}: this node has another version of hasys: install the same on all") from e
    except OSError as e:
        raise Refused(f"{e.filename or step}: {e.strerror or e}") from None
    click.echo(json.dumps(answer))
