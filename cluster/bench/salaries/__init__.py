"""The row `bulk`: a business pays its staff while everybody else goes on paying."""
