"""Counts the outcomes of one circuit, and decides when to report them. Begin with `recorder.py`."""
