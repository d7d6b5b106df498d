"""The VirtualIP resource: addresses, routes and neighbor announcements."""
