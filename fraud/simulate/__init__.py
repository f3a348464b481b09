"""Simulates a seeded population of mobile-money users, thieves and scammers, with features from the nodes' own code."""

from fraud.simulate.population import DAY_NS, START_NS, Typology
from fraud.simulate.replay import SimulatedHistory, simulate

__all__ = ["DAY_NS", "START_NS", "SimulatedHistory", "Typology", "simulate"]
