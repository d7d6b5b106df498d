"""A direct implementation of the kernel's FUSE protocol: structures, mounting and the event loop."""
