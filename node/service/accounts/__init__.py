"""Facts about an account's owner that several products need: KYC records, blocks and PIN history."""
