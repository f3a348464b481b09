"""Ties float to bank references, and shares the interest on the trust account among the holders of e-money."""
