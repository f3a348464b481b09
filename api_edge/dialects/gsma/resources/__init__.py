"""A module for each kind of object of the specification: its handlers, its orders, and how it is shown."""
