"""Runs the consumers of examples/queues with real brokers. ../README.md describes the cases."""
