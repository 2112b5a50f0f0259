"""The clocks, stalls, the log, and the JSON of the protocol. It knows no circuits."""
