"""This package turns cases into goAML reports, the XML files that financial intelligence units accept."""
