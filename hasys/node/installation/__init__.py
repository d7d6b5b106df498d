"""Install, upgrade and remove the services of hasys on this machine."""
