"""The driver of OcfResource, and its probes on nodes that do not run the group."""
