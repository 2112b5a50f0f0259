# Gives the tests of 0.11.0 and earlier releases today's names of the private code that they use.
s/\.standing\b/.state/g
