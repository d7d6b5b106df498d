"""Decide which node should run each group. The package is pure: it uses no clock, socket or stored state.

The entry point is :func:`hasys.placement.decide.decide`. The modules, in a good reading order:

- :mod:`hasys.placement.role_table`: the role table, which maps a situation and a policy to an outcome.
- :mod:`hasys.placement.role_table_outcomes`: one function for each outcome.
- :mod:`hasys.placement.group_decisions`: the reconcile pass for one group.
- :mod:`hasys.placement.switchover_stop_supervisor`: planned moves in progress.
- :mod:`hasys.placement.previous_holder_wait`: other nodes that may still hold a group.
- :mod:`hasys.placement.group_dependencies`: groups that start after other groups.
- :mod:`hasys.placement.operations`: validating, starting and finishing operators' commands.
- :mod:`hasys.placement.node_decisions`: the recorded state of nodes.
- :mod:`hasys.placement.node_conditions`: when a node counts as Ready or lost.
- :mod:`hasys.placement.node_selection`: which node is selected for a group.
- :mod:`hasys.placement.replicated_data`: which nodes have a group's data.
- :mod:`hasys.placement.group_phase` and :mod:`hasys.placement.displayed_node_role`: the status that users see.
- :mod:`hasys.placement.start_order`: the start order of resources.
- :mod:`hasys.placement.decision` and :mod:`hasys.placement.decision_builder`: the result, a set of changed records.

The input is the cluster view of :mod:`hasys.model.cluster_view`, and the records are defined in
``hasys/model/placement_records.py``. ``hasys/store/leader/controllers.py`` builds the view and writes the records.
Every rule has a scenario in ``tests/scenarios/data``.
"""
