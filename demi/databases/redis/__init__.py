"""Copy, restore and compare the contents of Redis and Valkey."""
