"""Network invariants. They are computed from the flow tables, so they do not depend on the traffic sent."""
