"""Tests of the manual's site. They require Chromium, so `.ci/run site` runs them."""
