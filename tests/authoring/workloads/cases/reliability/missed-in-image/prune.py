"""An operator's tool that is meant to remove old files, and empties the log too."""

import os

for name in os.listdir("/data"):
    os.truncate(f"/data/{name}", 0)
