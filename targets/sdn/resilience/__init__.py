"""Static resilience: which link failures a network survives without help from its controller."""
