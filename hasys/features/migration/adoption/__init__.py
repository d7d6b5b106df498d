"""The takeover of a running service from another cluster manager, and its return (``hasys protect --from``).

This package knows the other products: how to read their live setup, and how to pause, stop, start and resume them
without touching the service. :mod:`hasys.model.adoption` defines the phases in which these steps run, and
:mod:`hasys.reconciler.host.adoption_steps` runs them.
"""
