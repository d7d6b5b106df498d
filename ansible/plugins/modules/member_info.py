#!/usr/bin/python
"""Reports the installed hasys version and the members on the host."""

from __future__ import annotations

DOCUMENTATION = r"""
module: member_info
short_description: Get the installed hasys version and the cluster members on this host
version_added: 0.1.0
description:
  - Contacts no server and changes nothing.
options: {}
attributes:
  check_mode:
    description: Behaves the same in check mode.
    support: full
  diff_mode:
    description: The module has no diff to show.
    support: none
author:
  - The hasys developers (@hasys)
"""
EXAMPLES = r"""
- name: Get the hasys version and the members on this host
  hasys.cluster.member_info:
  register: info
"""
RETURN = r"""
version:
  description: The installed version. Empty if hasys is not installed.
  returned: always
  type: str
members:
  description: One entry for each cluster of this host, with C(name), C(cluster), C(config) and whether it C(runs).
  returned: always
  type: list
  elements: dict
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.hasys.cluster.plugins.module_utils.command import Hasys


def main() -> None:
    module = AnsibleModule(argument_spec={}, supports_check_mode=True)
    if module.get_bin_path("hasys") is None:
        module.exit_json(changed=False, version="", members=[])
    hasys = Hasys(module)
    version = hasys.run("--version").split()[-1]
    module.exit_json(changed=False, version=version, members=hasys.run_json("node", "here")["members"])


if __name__ == "__main__":
    main()
