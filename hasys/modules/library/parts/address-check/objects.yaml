# The monitors of the including module use the parameter as the value of atVirtualIP.
