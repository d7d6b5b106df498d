"""Resource drivers, which start, supervise and stop each kind of resource on this machine.

This is the only package that changes addresses and processes. Each driver implements
:class:`hasys.resources.driver.Driver`. Drivers know nothing about the store, group assignments or other resources. The
reconciler decides when they start and stop.
"""
