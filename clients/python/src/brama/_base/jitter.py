"""Random numbers that differ between processes, also after a fork or `random.seed`."""

from random import SystemRandom

jitter = SystemRandom()
