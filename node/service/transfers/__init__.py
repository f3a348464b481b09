"""Raw ledger transfers and account commands: their validation, fraud scoring and submission."""
