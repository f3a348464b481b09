"""The code that several of Kibubu's processes share."""
