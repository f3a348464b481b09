"""Carries out the callbacks that the leader says are due."""
