"""The program that systemd runs early in a boot to make the node's replicated directories read-only."""

import argparse
import sys
from pathlib import Path

from hasys.config.node_yaml_parser import load
from hasys.config.state import records
from hasys.model.errors import HasysError
from hasys.reconciler.replicas.directory import boot_views
from hasys.v1 import api_pb2


def main() -> None:
    """Protect the directories that the agent knew last. No store runs yet."""
    parser = argparse.ArgumentParser(description="Protect replicated directories at boot. For internal use only.")
    parser.add_argument("config", type=Path)
    try:
        config = load(parser.parse_args().config)
        if (listing := records.read(config.object_cache_file, api_pb2.ListResponse.FromString)) is None:
            return
        objects = listing.objects
        boot_views.mount_all(config.data_dir, config.run_dir, boot_views.directories_among(config.name, objects))
    except (HasysError, OSError) as error:
        sys.exit(f"the replicated directories stay writable until the agent has started: {error}")


if __name__ == "__main__":
    main()
