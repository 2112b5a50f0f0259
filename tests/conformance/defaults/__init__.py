"""Measures what a guarded call does without options, with real processes."""
