"""NetbiosName resources: the name service packets, the responder, the client and the driver."""
