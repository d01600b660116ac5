"""A bank that changes its mind, and an operator who decides about single rows. Every view must match the books."""
