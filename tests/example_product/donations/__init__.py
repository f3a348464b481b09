"""An example product: customers donate to paybills that two persons have registered as charities."""
