"""Programs in several languages share one circuit; see ../README.md."""
