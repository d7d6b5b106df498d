---
argument_specs:
  main:
    short_description: Install hasys on a host and make the host a member of the cluster
    description:
      - Creates the cluster if it does not exist, adds hosts that are new in the inventory, and starts stopped members. It changes nothing else.
      - The role never replaces an installed version. Use the playbook C(hasys.cluster.upgrade) for a rolling upgrade.
    author:
      - The hasys developers
    options:
      hasys_cluster:
        description: The name of the cluster. It must be a DNS label.
        type: str
        required: true
      hasys_package:
        description: A C(.deb) or C(.rpm) file on the control node, or the name of a package in your repository. If empty, hasys must already be installed.
        type: str
        default: ""
      hasys_group:
        description: The inventory group that contains all members.
        type: str
        default: hasys
      hasys_first:
        description: The host that holds the CA key. It must be a server. Defaults to the first host of the group.
        type: str
      hasys_addresses:
        description: The host's IP addresses, one for each network. Defaults to C(ansible_host).
        type: list
        elements: str
      hasys_role:
        description: The host's role in the cluster. Defaults to C(Voter).
        type: str
        choices: [Voter, Witness, Observer]
      hasys_name:
        description: The host's name in the cluster. Defaults to its inventory name up to the first dot.
        type: str
      hasys_site:
        description: The host's site, if it is not at the first site.
        type: str
      hasys_profile:
        description: The timing profile of a new cluster.
        type: str
        choices: [default, fast, fastest, wan]
        default: default
      hasys_policy:
        description: The policy of a new two-node cluster for when one node cannot reach the other.
        type: str
        choices: [safe, gateway, arbiter, alone-allowed]
      hasys_router:
        description: The IPv4 address of the router, with the policy C(gateway). The default is the default gateway.
        type: str
      hasys_accept_loss:
        description: Allow the policy C(gateway) on a virtual machine or in a cloud, where it can lose acknowledged writes.
        type: bool
      hasys_arbiter:
        description: A disk, a directory on a mounted share, or C(s3://BUCKET?endpoint=URL), with the policy C(arbiter).
        type: path
      hasys_arbiter_credentials:
        description: The file on the first host with the credentials of the bucket.
        type: path
      hasys_arbiter_ca:
        description: The file on the first host with the CA certificate of the bucket's server.
        type: path
