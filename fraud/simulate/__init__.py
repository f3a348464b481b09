"""Simulates a seeded population of mobile-money users, thieves and scammers, with features from the nodes' own code."""

from fraud.simulate.replay import SimulatedHistory, simulate
from fraud.simulate.town import DAY_NS, START_NS, Typology

__all__ = ["DAY_NS", "START_NS", "SimulatedHistory", "Typology", "simulate"]
