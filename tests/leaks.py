"""Counts live objects. A cycle through a `Struct` with `gc=False` is never collected, so its objects stay counted."""

import gc


def instances_of(kind):
    gc.collect()
    return sum(type(one) is kind for one in gc.get_objects())
