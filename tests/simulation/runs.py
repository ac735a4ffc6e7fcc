"""Runs that several tests use."""

from functools import cache

from tests.simulator.simulation import run

first_run = cache(run)
"""The report of a seed's run. The first test that asks for it pays for it."""
