"""The arguments and replies of the FT.* commands, which run at the member that the client is connected to."""
