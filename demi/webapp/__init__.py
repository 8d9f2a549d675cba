"""Find races in a web application by comparing concurrent requests with sequential ones."""
