"""Benchmarks and fault tests. This file keeps another `benchmarks` package from shadowing them."""
