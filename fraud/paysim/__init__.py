"""Trains and evaluates a fraud model on files in the format of the PaySim data set."""
