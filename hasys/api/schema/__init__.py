"""The schema of API objects: kinds, fields, validation rules and manifests. The only I/O is reading files."""
