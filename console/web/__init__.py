"""What all pages share: guards, routes, templates, languages, files to download."""
