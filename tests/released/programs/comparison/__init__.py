"""Runs the same cases with the clients of two commits. See ../README.md."""
