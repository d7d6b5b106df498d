#!/usr/bin/python
"""Reports the status of a cluster, and can wait until the cluster is redundant."""

from __future__ import annotations

DOCUMENTATION = r"""
module: status_info
short_description: Get the status of a hasys cluster, or wait until it can tolerate the loss of a node
version_added: 0.1.0
description:
  - Changes nothing. With O(wait), the module returns once every member is ready and every group is redundant.
  - Use it before and after any task that takes a host out of service.
  - Differences between the nodes (see C(hasys doctor diff)) cause only a warning, because patching creates them.
options:
  wait:
    description: Wait until the cluster is ready and redundant, and fail if the timeout expires first.
    type: bool
    default: false
  timeout:
    description: The number of seconds to wait.
    type: int
    default: 120
  groups:
    description: The groups that must be redundant. Defaults to all that have several nodes and were not stopped.
    type: list
    elements: str
  context:
    description: The cluster's client settings, such as C(/etc/hasys/shop/client). Required with several clusters.
    type: path
attributes:
  check_mode:
    description: Returns the status without waiting.
    support: full
  diff_mode:
    description: The module has no diff to show.
    support: none
author:
  - The hasys developers (@hasys)
"""
EXAMPLES = r"""
- name: Wait until the cluster can tolerate the loss of this host
  hasys.cluster.status_info:
    wait: true

- name: Reboot the host, which hands its groups over first
  ansible.builtin.reboot:
"""
RETURN = r"""
status:
  description: The output of C(hasys status -o json). C(hasys help reference/json) explains the fields.
  returned: success
  type: dict
"""

import json
import time
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.hasys.cluster.plugins.module_utils.command import CONTEXT, Hasys

_POLL_SECONDS = 1.0
"""The time between two status requests."""


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "wait": {"type": "bool", "default": False},
            "timeout": {"type": "int", "default": 120},
            "groups": {"type": "list", "elements": "str"},
            "context": CONTEXT,
        },
        supports_check_mode=True,
    )
    hasys, params = Hasys(module), module.params
    if hasys.is_cluster_missing:
        module.exit_json(changed=False, status={})
    if not params["wait"] or module.check_mode:
        module.exit_json(changed=False, status=hasys.run_json("status"))
    deadline = time.monotonic() + params["timeout"]
    while True:
        failed, output, reason = hasys.try_run("status", "-o", "json")
        status = {} if failed else json.loads(output)
        reason = reason if failed else "; ".join(find_obstacles(status, params["groups"]))
        if not reason:
            warn_about_differences(module, status)
            module.exit_json(changed=False, status=status)
        if time.monotonic() >= deadline:
            module.fail_json(msg=f"timed out after {params['timeout']} s: {reason}", status=status)
        time.sleep(_POLL_SECONDS)


def find_obstacles(status: dict[str, Any], groups: list[str] | None) -> list[str]:
    """Return the reasons why the cluster cannot tolerate the loss of a host now."""
    if not status["cluster"]["quorum"]:
        return ["no majority"]
    problems = [f"{node['name']} is {node['state']}" for node in status["nodes"] if node["state"] != "Ready"]
    by_name = {group["name"]: group for group in status["groups"]}
    if groups is None:
        groups = [name for name, group in by_name.items() if not group.get("stopped") and len(group["nodes"]) > 1]
    problems += [f"group {name} does not exist" for name in groups if name not in by_name]
    selected = [by_name[name] for name in groups if name in by_name]
    not_redundant = [group for group in selected if not (group["redundant"] or group.get("onlyDifferences"))]
    return problems + [
        f"{group['name']} is not redundant: {group['alone'] or group['reason'] or group['phase']}"
        for group in not_redundant
    ]


def warn_about_differences(module: AnsibleModule, status: dict[str, Any]) -> None:
    """Warn about each group that may not work on its Standby."""
    for group in status["groups"]:
        if group.get("onlyDifferences"):
            module.warn(f"the nodes of {group['name']} differ; run 'hasys doctor diff {group['name']}'")


if __name__ == "__main__":
    main()
