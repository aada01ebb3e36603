"""Generate the interactive page and the README's diagram. See README.md in this directory."""
