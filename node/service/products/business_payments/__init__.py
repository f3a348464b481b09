"""The kinds of order that make, price or take back one payment."""
