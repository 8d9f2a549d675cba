"""Export a finding of `demi.replicated` as a folder that repeats it on the real kernel, without demi."""
