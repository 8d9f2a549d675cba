"""The client of workloads up to version 4. Stored traces contain its timers and lines, so it is frozen."""
