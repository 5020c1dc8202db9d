"""Damages the files of one node in each way, and checks that the cluster loses nothing and repairs them."""
