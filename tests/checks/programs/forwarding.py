"""What the controllers of this folder do on `ring:3`. The test writes the name of a plan into `chosen.py`.

Port 1 of each switch has its host, and the ports 2 and 3 lead to the other switches, the lower one first.
"""

from chosen import NAME

PORTS = {
    "ring": {1: [1, 2, 3], 2: [1, 2, 3], 3: [1, 2, 3]},
    "tree": {1: [1, 2], 2: [1, 2, 3], 3: [1, 3]},
    "shortcut": {1: [1, 2, 3], 2: [1, 2], 3: [1, 2]},
    "wall": {1: [1, 2], 2: [1, 2], 3: []},
    "dead port": {1: [9], 2: [1, 2, 3], 3: [1, 3]},
    "unknown switch": {1: [1, 2], 2: [1, 2, 3]},
}[NAME.removesuffix(" hub")]
"""The ports through which each switch sends every packet."""
IS_HUB = NAME.endswith(" hub")
"""A hub forwards each packet itself. The other controllers install one entry."""
