#!/usr/bin/python
"""Joins the host to a cluster and starts its service."""

from __future__ import annotations

DOCUMENTATION = r"""
module: join
short_description: Join this host to a hasys cluster and start its service
version_added: 0.1.0
description:
  - Resumes an earlier attempt that was interrupted. A running member is not changed.
options:
  cluster:
    description: The name of the cluster.
    type: str
    required: true
  token:
    description: The token from M(hasys.cluster.invite). Not needed if the host is already a member.
    type: str
  accept_loss:
    description: Allow the policy C(gateway) on a virtual machine or in a cloud, where it can lose acknowledged writes.
    type: bool
    default: false
attributes:
  check_mode:
    description: Reports whether the module would make a change.
    support: full
  diff_mode:
    description: The module has no diff to show.
    support: none
author:
  - The hasys developers (@hasys)
"""
EXAMPLES = r"""
- name: Join the cluster
  hasys.cluster.join:
    cluster: shop
    token: "{{ invited.token }}"
"""
RETURN = r"""
said:
  description: The output of the command, if it made a change.
  returned: changed
  type: str
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.hasys.cluster.plugins.module_utils.command import Hasys


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "cluster": {"type": "str", "required": True},
            "token": {"type": "str", "no_log": True},
            "accept_loss": {"type": "bool", "default": False},
        },
        supports_check_mode=True,
    )
    hasys, cluster, token = Hasys(module), module.params["cluster"], module.params["token"]
    member = hasys.find_local_member(cluster) if hasys.path else None
    if member and member["runs"]:
        module.exit_json(changed=False)
    if module.check_mode:
        module.exit_json(changed=True)
    options = ["--accept-loss"] * module.params["accept_loss"]
    if member:
        output = hasys.run("install", "--config", member["config"], "--start", *options)
    elif token:
        output = hasys.run("join", *options, stdin=f"{token}\n")  # On stdin, the token stays out of the process list.
    else:
        module.fail_json(msg=f"this host is not a member of {cluster}; pass a token from hasys.cluster.invite")
    module.exit_json(changed=True, said=output)


if __name__ == "__main__":
    main()
