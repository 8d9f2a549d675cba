"""Follow the copies of a written value through the messages and the files of the servers."""
