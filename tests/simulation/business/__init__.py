"""A year of ordinary business, with the bundles that `partner add` writes. Only a row that a watermark hides may need a person."""
