"""TigerBeetle as the measure of Kibubu: three replicas from a binary that the user has, and its own client."""
