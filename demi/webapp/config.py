"""Node names and settings that all backends of the web test share."""

API = "api"
"""The node of the application."""
CLIENTS = ("c1", "c2", "c3")
"""The nodes that send requests. The first one also sends the setup requests and the final reads."""
SETTINGS = {"login": "", "skip": "", "api": ""}
"""The settings of every web target, with their defaults."""
