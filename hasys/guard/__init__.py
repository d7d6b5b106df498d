"""The guard process, which holds this node's lease, controls the address filter and fences groups.

The guard is small enough to audit, and it outlives the agent. Read the modules in this order:

1.  :mod:`hasys.guard.core` reacts to grants, plans and failures. :mod:`hasys.guard.state` has the shared state.
2.  :mod:`hasys.guard.address_filter` lets the kernel enforce the lease of an address, with the help of
   :mod:`hasys.guard.address_filter_controller`, :mod:`hasys.guard.address_filter_ruleset` and
   :mod:`hasys.guard.nft_elements`.
3.  :mod:`hasys.guard.fence` and :mod:`hasys.guard.fence_tracker` take groups away.
4.  :mod:`hasys.guard.state_file` stores what must survive a restart.
5.  :mod:`hasys.guard.protocol` and :mod:`hasys.guard.request_handler` define and handle the agent's requests.
6.  :mod:`hasys.guard.main` runs the process.

The agent imports only :mod:`hasys.guard.client`, :mod:`hasys.guard.protocol` and
:mod:`hasys.guard.fence_plan_entries`.
"""
