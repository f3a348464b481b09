"""QR payments: EMVCo merchant-presented codes for tills, paybills and agents."""
