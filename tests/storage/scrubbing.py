from node.storage.books.scrub import Scrubber


def run_pass(scrubber: Scrubber) -> None:
    """Reads everything that is stored once."""
    while scrubber.step():
        pass
