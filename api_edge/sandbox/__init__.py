"""For development: phones that answer by themselves, through the calls that a USSD edge makes for a person."""
