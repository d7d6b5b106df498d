"""The message with which commands and processes report standalone mode. It is quick to import."""

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg


def describe_standalone(config: NodeConfig) -> str:
    return msg(
        "standalone.active",
        "{node} is in standalone mode, and systemd runs its groups as the units standalone-{cluster}.*; to return "
        "them to hasys, run 'hasys recover --standalone --undo'",
        node=config.name,
        cluster=config.cluster,
    )
