"""The simulated network: delivery orders, sockets, connections and their faults.

A network model decides which of the messages in flight may arrive next:

    fifo     the oldest message of each (sender, receiver) pair (model.py)
    bag      any message
    mailbox  the oldest message in each receiver's inbox
    causal   any message whose causal predecessors to the same receiver have arrived

Causal order uses matrix clocks (Birman, Schiper and Stephenson, TOCS 1991). Partitions and crashed
nodes are handled by the world, which drops the messages that reach them.
"""
