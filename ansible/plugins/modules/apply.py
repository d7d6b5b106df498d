#!/usr/bin/python
"""Applies or deletes manifests."""

from __future__ import annotations

DOCUMENTATION = r"""
module: apply
short_description: Apply manifests of groups and resources to a hasys cluster
version_added: 0.1.0
description:
  - Run this module on one server, with C(run_once) or in a separate play. It stores all of the input or nothing.
  - Every user who may view the cluster can read its manifests. Refer to files in them instead of including passwords.
options:
  manifest:
    description: A string with manifests, one manifest as a mapping, or a list of such strings and mappings.
    type: raw
    required: true
  state:
    description: V(absent) deletes the objects that the manifests name. Deleting a group also deletes its resources.
    type: str
    choices: [present, absent]
    default: present
  prune:
    description: Also remove the resources of the named groups that the input does not list.
    type: bool
    default: false
  wait:
    description: Wait until all objects are running or deleted. A group that an operator stopped stays stopped.
    type: bool
    default: true
  timeout:
    description: How long to wait, with a unit.
    type: str
    default: 60s
  context:
    description: The cluster's client settings, such as C(/etc/hasys/shop/client). Required with several clusters.
    type: path
attributes:
  check_mode:
    description: The cluster validates the input and reports the changes that it would make.
    support: full
  diff_mode:
    description: Shows each manifest that differs.
    support: full
author:
  - The hasys developers (@hasys)
"""
EXAMPLES = r"""
- name: Run the web server on one of the two servers
  hasys.cluster.apply:
    manifest: "{{ lookup('ansible.builtin.file', 'web.yaml') }}"
  run_once: true

- name: Delete the group
  hasys.cluster.apply:
    manifest: {apiVersion: hasys/v1, kind: Group, metadata: {name: web}}
    state: absent
  run_once: true
"""
RETURN = r"""
objects:
  description: The C(kind), C(group), C(name) and C(action) of each object that was named or pruned.
  returned: success
  type: list
  elements: dict
"""

import json
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.hasys.cluster.plugins.module_utils.command import CONTEXT, Hasys


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "manifest": {"type": "raw", "required": True},
            "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
            "prune": {"type": "bool", "default": False},
            "wait": {"type": "bool", "default": True},
            "timeout": {"type": "str", "default": "60s"},
            "context": CONTEXT,
        },
        supports_check_mode=True,
    )
    hasys, params = Hasys(module), module.params
    if hasys.is_cluster_missing:
        module.exit_json(
            changed=True, objects=[], msg="the cluster does not exist yet, so all objects would be created"
        )
    text = _format_manifests(params["manifest"])
    if params["state"] == "present":
        args = ["apply", *(["--prune"] if params["prune"] else []), *(["--wait"] if params["wait"] else [])]
    else:
        args = ["config", "delete", "--ignore-not-found", *([] if params["wait"] else ["--no-wait"])]
    args += ["-f", "-", "--timeout", params["timeout"], *(["--dry-run"] if module.check_mode else [])]
    result = hasys.run_json(*args, stdin=text)
    changed = [item for item in result["objects"] if item["action"] != "unchanged"]
    for warning in result["warnings"]:
        module.warn(warning)
    objects = [{key: item[key] for key in ("kind", "group", "name", "action")} for item in result["objects"]]
    module.exit_json(changed=bool(changed), objects=objects, diff=[_build_diff(item) for item in changed])


def _format_manifests(manifest: Any) -> str:
    """Return the manifests as a YAML stream. A mapping is written as JSON, which is valid YAML."""
    if isinstance(manifest, str):
        return manifest
    documents = manifest if isinstance(manifest, list) else [manifest]
    return "".join(f"---\n{item if isinstance(item, str) else json.dumps(item)}\n" for item in documents)


def _build_diff(item: dict[str, Any]) -> dict[str, Any]:
    name = f"{item['kind']}/{item['name']}"
    return {
        "before_header": name, "after_header": name,
        "before": item["before"] or "", "after": item["after"] or "",
    }  # fmt: skip


if __name__ == "__main__":
    main()
