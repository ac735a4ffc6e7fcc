"""What clients, unauthenticated clients, clocks and disks may do to a cluster of real members without ending it."""
