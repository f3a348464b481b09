"""The SMS gateways, one file each."""
