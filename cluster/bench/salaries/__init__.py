"""Implements the bulk workload, in which a business pays its staff while ordinary payments continue."""
