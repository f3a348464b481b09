"""A seeded town of mobile-money users with thieves and swindlers in it, run through the nodes' own feature code."""

from fraud.simulate.replay import SimulatedHistory, simulate
from fraud.simulate.town import DAY_NS, START_NS, Typology

__all__ = ["DAY_NS", "START_NS", "SimulatedHistory", "Typology", "simulate"]
