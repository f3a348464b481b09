"""This package contains the finance pages: trial balance, revenue, trust account, float, interest and prices."""
