"""Shares the interest on the trust account among the holders of e-money."""
