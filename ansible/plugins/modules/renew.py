#!/usr/bin/python
"""Replaces running hasys processes with the installed version."""

from __future__ import annotations

DOCUMENTATION = r"""
module: renew
short_description: Replace the hasys processes on this host with the installed version
version_added: 0.1.0
description:
  - Replaces outdated processes one at a time, each once all members are ready and all groups are redundant.
  - The resources of groups keep running.
  - The packages do the same during installation. This module finishes the work if they could not.
options: {}
attributes:
  check_mode:
    description: Reports whether any process would be replaced.
    support: full
  diff_mode:
    description: The module has no diff to show.
    support: none
author:
  - The hasys developers (@hasys)
"""
EXAMPLES = r"""
- name: Run the installed version
  hasys.cluster.renew:
"""
RETURN = r"""
replaced:
  description: The outdated processes of each member.
  returned: success
  type: dict
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.hasys.cluster.plugins.module_utils.command import Hasys


def main() -> None:
    module = AnsibleModule(argument_spec={}, supports_check_mode=True)
    hasys = Hasys(module)
    if hasys.path is None:
        module.exit_json(changed=False, replaced={})
    replaced = hasys.run_json("renew", "--needed", *(["--dry-run"] if module.check_mode else []))["replaced"]
    module.exit_json(changed=any(replaced.values()), replaced=replaced)


if __name__ == "__main__":
    main()
