"""This package provides low-level disk access: files, checksums, free space and the handling of damage."""
