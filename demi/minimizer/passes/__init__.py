"""The passes of the minimizer, which each propose smaller or simpler runs."""
