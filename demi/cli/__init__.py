"""The command line: it parses arguments, calls `engine`, and passes the results to `console`."""
