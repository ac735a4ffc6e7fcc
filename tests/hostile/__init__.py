"""What clients (logged in or not), clocks and disks may do to a cluster of real members without ending it."""
