"""Implements the benchmarks that measure an API edge over HTTP, as businesses use it."""
