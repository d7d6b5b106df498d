"""Faults that stay for the length of a ``with`` block. Each affects only the lab's disks, cgroups and namespaces."""
