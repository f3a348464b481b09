"""This package contains what all pages share: guards, routes, templates, uploads and downloads."""
