#!/usr/bin/python
"""Creates a cluster or adds members to it."""

from __future__ import annotations

DOCUMENTATION = r"""
module: cluster
short_description: Create a hasys cluster, or add members to it
version_added: 0.1.0
description:
  - Always run this module on the same member. That member holds the CA key, which is needed to add members.
  - The other hosts then need M(hasys.cluster.invite) and M(hasys.cluster.join). The role C(member) runs all three.
  - Members that are not listed remain in the cluster. Use C(hasys node leave) to remove one.
options:
  name:
    description: The name of the cluster. It must be a DNS label.
    type: str
    required: true
  members:
    description: All members, including this host.
    type: list
    elements: dict
    required: true
    suboptions:
      name:
        description: The name of the member. It must be a DNS label.
        type: str
        required: true
      addresses:
        description: The member's IP addresses, one for each network.
        type: list
        elements: str
        required: true
      role:
        description: A witness votes but runs no groups. An observer runs groups but does not vote.
        type: str
        choices: [Voter, Witness, Observer]
        default: Voter
      site:
        description: The member's site, if it is not at the first site.
        type: str
        default: ""
  profile:
    description: The timing profile of a new cluster.
    type: str
    choices: [default, fast, fastest, wan]
    default: default
  policy:
    description:
      - The policy of a new two-node cluster for when one node cannot reach the other. See C(hasys help two-servers).
    type: str
    choices: [safe, gateway, arbiter, alone-allowed]
  router:
    description:
      - The IPv4 address of the router, with O(policy=gateway). The default is the default gateway.
      - Choosing that policy confirms its conditions. See C(hasys help two-servers).
    type: str
  arbiter:
    description:
      - The storage that both nodes write to, with O(policy=arbiter). See C(hasys help arbiter).
      - It is a disk, a directory on a mounted share, or C(s3://BUCKET/PREFIX?endpoint=URL).
    type: path
  arbiter_credentials:
    description: The file on this host with the credentials of the bucket.
    type: path
  arbiter_ca:
    description: The file on this host with the CA certificate of the bucket's server.
    type: path
  accept_loss:
    description: Allow the policy C(gateway) on a virtual machine or in a cloud, where it can lose acknowledged writes.
    type: bool
    default: false
attributes:
  check_mode:
    description: Reports the changes that the module would make.
    support: full
  diff_mode:
    description: Shows the names of the members.
    support: full
author:
  - The hasys developers (@hasys)
"""
EXAMPLES = r"""
- name: Create the cluster shop with two servers and a witness
  hasys.cluster.cluster:
    name: shop
    members:
      - {name: n1, addresses: [192.0.2.11]}
      - {name: n2, addresses: [192.0.2.12]}
      - {name: w, addresses: [192.0.2.13], role: Witness}
"""
RETURN = r"""
added:
  description: The names of the added members.
  returned: always
  type: list
  elements: str
"""

import json
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.hasys.cluster.plugins.module_utils.command import Hasys

_ROLE_OPTIONS = {"Voter": "--node", "Witness": "--witness", "Observer": "--observer"}
_MEMBER_SPEC = {
    "name": {"type": "str", "required": True},
    "addresses": {"type": "list", "elements": "str", "required": True},
    "role": {"type": "str", "choices": list(_ROLE_OPTIONS), "default": "Voter"},
    "site": {"type": "str", "default": ""},
}


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "name": {"type": "str", "required": True},
            "members": {"type": "list", "elements": "dict", "required": True, "options": _MEMBER_SPEC},
            "profile": {"type": "str", "choices": ["default", "fast", "fastest", "wan"], "default": "default"},
            "policy": {"type": "str", "choices": ["safe", "gateway", "arbiter", "alone-allowed"]},
            "router": {"type": "str"},
            "arbiter": {"type": "path"},
            "arbiter_credentials": {"type": "path"},
            "arbiter_ca": {"type": "path"},
            "accept_loss": {"type": "bool", "default": False},
        },
        supports_check_mode=True,
    )
    hasys, desired = Hasys(module), module.params["members"]
    exists = hasys.path is not None and hasys.find_local_member(module.params["name"]) is not None
    existing = _list_members(module, hasys) if exists else []
    if existing is None:  # The other members of a new cluster have not joined yet.
        module.exit_json(changed=False, added=[])
        return
    added = [member for member in desired if member["name"] not in {current["name"] for current in existing}]
    if not module.check_mode:
        if not exists:
            hasys.run(*_build_init_args(module.params))
        for member in added if exists else ():
            hasys.run("--context", _get_cluster_dir(module) + "/client", *_build_add_args(member))
    before = [member["name"] for member in existing]
    names = [member["name"] for member in added]
    module.exit_json(
        changed=bool(added), added=names, diff={"before": _join_lines(before), "after": _join_lines([*before, *names])}
    )


def _get_cluster_dir(module: AnsibleModule) -> str:
    return f"/etc/hasys/{module.params['name']}"


def _list_members(module: AnsibleModule, hasys: Hasys) -> list[dict[str, Any]] | None:
    """Return the members of the existing cluster, or None if they are unknown because there is no majority."""
    status, output, error = hasys.try_run(
        "--context", _get_cluster_dir(module) + "/client", "node", "list", "-o", "json"
    )
    if status:
        module.warn(f"cannot list the members of {module.params['name']}: {error}")
        return None
    existing: list[dict[str, Any]] = json.loads(output)["members"]
    desired_addresses = {member["name"]: member["addresses"] for member in module.params["members"]}
    for current in existing:
        address = ",".join(desired_addresses.get(current["name"], []))
        if not address:
            module.warn(
                f"{current['name']} is a member but is not listed; to remove it, run 'hasys node leave' on that host"
            )
        elif desired_addresses[current["name"]] != current["addresses"]:
            module.warn(
                f"{current['name']} has different addresses in the cluster ({','.join(current['addresses'])}); "
                "to change them, run "
                f"'hasys node add {current['name']} --role {current['role']} --address {address}'"
            )
    return existing


def _build_init_args(params: dict[str, Any]) -> list[str]:
    args = ["init", "--cluster", params["name"], "--profile", params["profile"]]
    for member in params["members"]:
        args += [_ROLE_OPTIONS[member["role"]], f"{member['name']}={','.join(member['addresses'])}"]
        if member["site"]:
            args += ["--site", f"{member['name']}={member['site']}"]
    for option in ("policy", "router", "arbiter", "arbiter_credentials", "arbiter_ca"):
        if params[option]:
            args += [f"--{option.replace('_', '-')}", params[option]]
    args += ["--accept-loss"] * params["accept_loss"]
    return [*args, "--yes"] if params["policy"] == "gateway" else args


def _build_add_args(member: dict[str, Any]) -> list[str]:
    args = ["node", "add", member["name"], "--role", member["role"], "--address", ",".join(member["addresses"])]
    return [*args, *(["--site", member["site"]] if member["site"] else [])]


def _join_lines(names: list[str]) -> str:
    return "".join(f"{name}\n" for name in names)


if __name__ == "__main__":
    main()
