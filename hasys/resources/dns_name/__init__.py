"""The DnsName resource: a DNS record that points to the node that runs its group."""
