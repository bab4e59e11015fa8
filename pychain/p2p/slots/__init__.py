"""Decides which connections a node has.

`manager` dials and admits peers, with the help of `manual`, `half_open`, `eviction` and `anchors`. `seeds` finds first
addresses, and `replicas` the further nodes behind a manual peer's name.
"""

from pychain.p2p.slots.anchors import Anchors as Anchors
from pychain.p2p.slots.eviction import choose_victim as choose_victim
from pychain.p2p.slots.half_open import HalfOpen as HalfOpen
from pychain.p2p.slots.manager import SlotManager as SlotManager
from pychain.p2p.slots.replicas import Replicas as Replicas
from pychain.p2p.slots.seeds import Seeds as Seeds
