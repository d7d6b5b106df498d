"""The build of the manual: a static site, and the same site packed as the online help of the web manager."""
