"""The PostgreSQL replicas on this node, their records, and the requests of ``hasys postgresql``."""
