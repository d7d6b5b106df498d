"""Scripts that produce the repository's generated files and its packages."""
