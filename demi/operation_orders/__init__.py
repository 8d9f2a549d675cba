"""Find every outcome of the concurrent operations at the end of a scenario, on real servers.

    group.py    follows the scenario once, and divides it into its start, its group and its final steps
    steps.py    takes single steps of the real cluster, from a checkpoint at the end of that start
    runner.py   runs one order of the group, in a few coarse events
    tree.py     keeps all runs as a tree, which also is what a later command resumes
    search.py   chooses the orders: few delays first, then `demi/dpor`, and random ones

The search reads only the tree, and asks for a run where that ends. So its stages share their runs, and any
number of workers can make them.
"""
