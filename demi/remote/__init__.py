"""Run searches on a Dask cluster, for the option `--on`. It needs the extra `cluster`."""
