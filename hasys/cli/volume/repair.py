"""``hasys volume connect``, ``resolve`` and ``verify``: two copies that have lost each other, or should be compared."""

from __future__ import annotations

import asyncio
from typing import Any

from hasys.cli.output import say
from hasys.cli.session import Cluster
from hasys.cli.volume.asking import LONGEST, SOON, Found, ask
from hasys.cli.volume.mending import SPLIT
from hasys.cli.volume.plan import show_size
from hasys.cli.volume.status import show_left, states
from hasys.model.drbd import PRIMARY, STAND_ALONE, Peer
from hasys.model.errors import Refused, TimedOut


async def connect(cluster: Cluster, one: Found, tries: int, every: float) -> None:
    """Both nodes look for each other again. Raises :class:`Refused` when they find that both wrote."""
    about, limit = f"connect {one.name}", tries * every + SOON
    asked = (ask(cluster, node, "connect", about, limit, **_drbd(one), tries=tries, every=every) for node in one.nodes)
    reasons = {answer["why"] for answer in await asyncio.gather(*asked)} - {""}
    if SPLIT in reasons:
        names = "|".join(one.nodes)
        raise Refused(
            f"{one.name}: split brain: both nodes wrote while they were apart."
            f" Whose changes are set aside? hasys volume resolve {one.name} --victim {names}"
        )
    if reasons:
        raise Refused(f"{one.name} is not connected: {', '.join(sorted(reasons))}")
    if apart := _apart(await states(cluster, one)):
        raise TimedOut(f"{one.name} is not connected yet: {', '.join(apart)} looks for the other one")
    say(f"{one.name} is connected")


async def resolve(cluster: Cluster, one: Found, victim: str, folder: str) -> None:
    """The victim's data are copied to an image, then replaced by the other node's. Raises ``HasysError``."""
    if victim not in one.nodes:
        raise Refused(f"{victim} is no node of {one.group}: use {', '.join(one.nodes)}")
    about, other = f"resolve {one.name} --victim {victim}", next(node for node in one.nodes if node != victim)
    told = await states(cluster, one)
    for node, state in told.items():
        if "down" in state:
            raise Refused(f"{node}: {state['down']}")
    if not any(peer["state"] == STAND_ALONE for state in told.values() for peer in state["peers"]):
        raise Refused(f"{one.name} has no split brain: hasys volume status {one.name}")
    try:
        await ask(cluster, victim, "let_go", about, **_drbd(one))
    except Refused:
        if told[victim]["role"] != PRIMARY:
            raise
        await ask(cluster, other, "connect", about, **_drbd(one), tries=1, every=0)  # now it may be promoted there
        raise Refused(
            f"{one.group} runs on {victim}, with what is to be set aside:"
            f" hasys failover {one.group} --force --accept-loss --to {other}, then the same again"
        ) from None
    image = await _set_aside(cluster, one, victim, folder, about)
    say(f"what {victim} had is in {image} on {victim}")
    say(f"  to look into it there: mount -o loop {image} /mnt")
    origin = {"group": one.group, "name": one.name, "device": one.spec.device, "image": image}
    try:
        say(f"the image is quarantine entry {(await ask(cluster, victim, 'quarantine', about, **origin))['id']}")
    except Refused as error:  # A node of an earlier release has no quarantine. The image is safe all the same.
        say(f"the image is not listed in the quarantine: {error}")
    await ask(cluster, victim, "discard", about, resource=one.spec.drbd_resource)
    await connect(cluster, one, 3, 10)


async def _set_aside(cluster: Cluster, one: Found, victim: str, folder: str, about: str) -> str:
    """Each step copies for as long as it may. Returns the image."""
    offset = 0
    while True:
        answer = await ask(cluster, victim, "set_aside", about, LONGEST, **_drbd(one), folder=folder, offset=offset)
        if answer["image"]:
            return str(answer["image"])
        offset = answer["done"]
        say(f"{victim}: {show_size(offset)} of {show_size(answer['size'])} are set aside")


async def verify(cluster: Cluster, one: Found, *, repair: bool) -> None:
    """Compare all blocks. Raises :class:`Refused` when some differ."""
    about, told = f"verify {one.name}", await states(cluster, one)
    if _apart(told):
        raise Refused(f"{one.name} is not connected: hasys volume connect {one.name}")
    node = next((node for node, state in told.items() if state["role"] == PRIMARY), one.nodes[0])
    while True:
        peer = (await ask(cluster, node, "verify", about, LONGEST, **_drbd(one)))["peers"][0]
        if peer["left"] is None:
            break
        say(f"{one.name}: {show_left(peer['left'])} left")
    if not peer["behind"]:
        say(f"{one.name}: both copies are the same")
        return
    amount = show_size(peer["behind"] * 1024)
    if not repair:
        raise Refused(
            f"{one.name}: {amount} differ: take them from the Active: hasys volume verify {one.name} --repair"
        )
    if (await ask(cluster, node, "renew", about, LONGEST, **_drbd(one)))["peers"][0]["behind"]:
        raise TimedOut(f"{one.name}: the blocks are still copied: hasys volume status {one.name}")
    say(f"{one.name}: {amount} differed, and were taken from {node}")


def _drbd(one: Found) -> dict[str, Any]:
    return {"resource": one.spec.drbd_resource, "device": one.spec.device}


def _apart(told: dict[str, Any]) -> list[str]:
    """The nodes that have no connection."""
    return [
        node
        for node, state in told.items()
        if "down" in state or any(not Peer("", p["state"], "", "", 0).connected for p in state["peers"])
    ]
