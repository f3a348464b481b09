"""Shows staff what a holder has in all products, and holds money for court orders."""
