"""Name the lines that the machine logs about the program of a server."""

IGNORED_SIGNAL = "the signal has no effect, since the program has no handler for it"
FAILING = "the service has failed, and is started again"
STEADY = "the service no longer fails"
"""A server owes this line after the one above."""
REJECTED_OUTPUT = "demi: Maelstrom would reject "
"""The mistake follows, and after a colon what the node has printed."""
