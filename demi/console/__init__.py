"""Format the events of the engine as text or JSON lines, for the command line and pytest."""
