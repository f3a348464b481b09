"""Lets analysts release or refuse held payments, and keeps the labels from which the model is trained."""
