"""The vocabulary that all packages share: events, calls, errors, invariants, worlds and targets."""
