"""Turns an error or a result into outcome, class, reason and facts.

It knows neither the state of a circuit nor the network.
"""
