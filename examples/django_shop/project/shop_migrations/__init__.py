"""The tables of the shop and of the fence."""
