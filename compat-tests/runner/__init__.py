"""Selects and runs the black-box tests of each make target."""
