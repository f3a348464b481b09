"""The door for businesses: the HTTP APIs of the field, translated into calls of the nodes. It keeps nothing."""
