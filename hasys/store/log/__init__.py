"""Parts of the replicated log that the Raft and etcd engines share: membership, proposals, transport and files."""
