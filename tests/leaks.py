"""Counts live objects, to find the cycles through a `Struct` with `gc=False`, which are never collected."""

import gc


def instances_of(kind):
    """The collector must track `kind`, so it cannot be such a struct itself."""
    gc.collect()
    return sum(type(one) is kind for one in gc.get_objects())
