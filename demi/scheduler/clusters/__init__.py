"""Run the fault plan of a cluster, for the search, the minimizer and the recheck alike."""
