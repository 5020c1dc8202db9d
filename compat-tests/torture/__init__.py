"""The parts of `make torture`."""
