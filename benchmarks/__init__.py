"""Performance benchmarks. This file keeps another `benchmarks` package from shadowing them."""
