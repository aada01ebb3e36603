"""The app has no models, but Django sends `pre_migrate` only to an app with this module."""
