"""A test lab of machines built from Linux namespaces, with fault injection and independent measurement.

``hasys demo``, the tests and bench/ use the lab. It never touches the host's own network: the switch, the machines and
the client each have their own namespaces, named after the lab. Everything requires root.

- :mod:`hasys.lab.lab` creates and removes a lab with its switch, machines and client.
- :mod:`hasys.lab.machine` controls one machine: power, processes, freezing and resource usage.
- :mod:`hasys.lab.switch` provides two networks, with cables, silent packet loss and partitions.
- :mod:`hasys.lab.probe` measures a service as a client sees it, with a request every 5 ms (a separate process).
- :mod:`hasys.lab.watch` finds the holders of an address by querying each machine's MAC address (a separate process).
- :mod:`hasys.lab.verdict` finds outages and simultaneous holders in the recordings of those two, without I/O.
- :mod:`hasys.lab.cluster` runs a hasys cluster in a lab.
- :mod:`hasys.lab.forward` forwards a loopback port of the host into a lab.
"""
