"""The FUSE file system through which an application reads and writes a replicated directory."""
