#!/usr/bin/python
"""Creates a join token for one host."""

from __future__ import annotations

DOCUMENTATION = r"""
module: invite
short_description: Create a token with which a host joins its hasys cluster
version_added: 0.1.0
description:
  - Run this module on the host where the cluster was created. The token is valid for one hour, one host and one use.
  - Earlier tokens of the same member become invalid.
  - The result is secret. Set C(no_log) on the task.
options:
  name:
    description: A member that has not joined yet, or whose host lost its disk.
    type: str
    required: true
  context:
    description: The cluster's client settings, such as C(/etc/hasys/shop/client). Required with several clusters.
    type: path
attributes:
  check_mode:
    description: Creates no token.
    support: full
  diff_mode:
    description: The module has no diff to show.
    support: none
author:
  - The hasys developers (@hasys)
"""
EXAMPLES = r"""
- name: Invite n2
  hasys.cluster.invite:
    name: n2
  delegate_to: n1
  no_log: true
  register: invited
"""
RETURN = r"""
token:
  description: The token to pass to M(hasys.cluster.join). Empty in check mode.
  returned: success
  type: str
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.hasys.cluster.plugins.module_utils.command import CONTEXT, Hasys


def main() -> None:
    module = AnsibleModule(
        argument_spec={"name": {"type": "str", "required": True}, "context": CONTEXT}, supports_check_mode=True
    )
    hasys, name = Hasys(module), module.params["name"]
    token = "" if module.check_mode else hasys.run_json("node", "invite", name)["tokens"][name]
    module.exit_json(changed=True, token=token)


if __name__ == "__main__":
    main()
