"""One file for each feature under torture; ../load.py says what it needs."""
