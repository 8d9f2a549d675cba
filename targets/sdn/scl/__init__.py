"""SCL: replicate a single-machine SDN controller without consensus on the order of events.

See Panda, Zheng, Hu, Krishnamurthy and Shenker, "SCL: Simplifying Distributed SDN Control Planes"
(NSDI'17). Each unmodified controller runs behind a proxy, and each switch has an agent that numbers its
port changes. Proxies gossip their logs of these changes, so connected controllers eventually know the
same links and want the same tables. Proxies also repair the switches' tables periodically.
`consensus.py` is the Raft-based alternative, for comparison.

Not modelled: two-phase policy changes, traffic engineering, and control messages that travel over the
links they describe.
"""
