"""Real programs through `brama proxy`. See ../README.md."""
