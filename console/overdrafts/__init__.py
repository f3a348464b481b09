"""The pages about overdrafts, for customer care, finance and the lender."""
