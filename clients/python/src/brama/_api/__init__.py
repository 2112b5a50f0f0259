"""The private parts of guards, commands and adapters.

The public classes are one folder up, because tracebacks and pickles name their modules.
"""
