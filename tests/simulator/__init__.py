"""The deterministic simulator: a whole cluster with its clients in one thread, in simulated time, with faults.

Everything in a run follows from one number, the seed. The same seed gives the same run, so every failure can be
repeated.

Start reading in `simulation.py`, which puts the parts together:

  scenario.py                what kind of run a seed stands for: members, settings, faults
  schedule.py                simulated time
  member.py                  one member: the real code of a Raft group, with simulated surroundings
  disk.py network.py clock.py faults.py
                             the surroundings, and what goes wrong in them
  clients.py session_clients.py transaction_clients.py speculating_clients.py waiting_clients.py pipeline_clients.py
  data_client.py bank_clients.py history.py
                             the clients, and what they asked and were answered
  follower_commits.py        clients and faults for the moments in which a follower is ahead of its leader
  group_operator.py          with several groups: adds and removes them, moves databases, changes what they share
  workloads/                 with several groups: clients of TTLs, scripts, backups and other features; long outages
  invariants/                rules that are checked after every step
  linearizability.py key_model.py bookings.py
                             the check of the clients' history at the end
  seeds.py                   many runs on several processors
  __main__.py                the command line: `python -m tests.simulator --seed 7`
"""
