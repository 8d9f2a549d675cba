"""The folder that an application finds on its PYTHONPATH when it runs as processes."""
