"""The node services of the kinds of resources.

Each module has the name of its kind's field in ``Object``. :mod:`hasys.reconciler.kind_loader` calls its function
``wire`` once, before the first resource of the kind enters the cache. A kind without node services has no module.
"""
