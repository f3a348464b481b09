"""This package is the USSD edge, with its SMPP bridge and the SMS outbox."""
