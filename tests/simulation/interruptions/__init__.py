"""Deliveries over SFTP that are cut off, canceled or refused halfway, at partners who import whole sets."""
