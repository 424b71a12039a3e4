# Selects the probes, volumes, ports and init containers of the second revision.
persistent: false
