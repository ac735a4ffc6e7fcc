"""The connections between members: dialling, the handshake, links and liveness heartbeats."""
