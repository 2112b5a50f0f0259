"""Runs the commands of the first pages of the manual, and compares what they print."""
