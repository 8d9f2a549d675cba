"""Connect the workers of a scene to the relays of `demi.databases`, and to the copies of SQLite."""
