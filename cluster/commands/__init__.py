"""Defines the subcommands of `kibubu`: their options, help texts and output."""
