"""Small utilities that several processes share: files, TLS, HTTP, cancellation and translations."""
