"""A year of ordinary business, with the bundles that `partner add` writes. Nothing in it may need a person."""
